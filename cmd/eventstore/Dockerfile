# An image of eventstore serve for tests, see docs/official-clients.md. GoReleaser builds it from a folder that has the
# program for Linux. The server has no TLS, and checks no rights.
FROM scratch
COPY eventstore LICENSE archive-files/eventstore/NOTICES /
USER 65532:65532
EXPOSE 1113 2113
ENTRYPOINT ["/eventstore", "serve", "--tcp", "0.0.0.0:1113", "--http", "0.0.0.0:2113", "--no-auth", "--insecure", "--page", "off"]
