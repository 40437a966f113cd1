# An image of eventstore serve for tests, see docs/programs/container.md. GoReleaser builds it from a directory that has the program
# for Linux. No instruction runs a program, so one machine builds both architectures without emulation.
# Docker needs BuildKit for --chmod, and Podman needs --format docker for HEALTHCHECK.

# Podman 4.3 loses a directory that WORKDIR makes, unless an instruction that changes files follows it.
FROM scratch AS folders
WORKDIR /lib/kurrentdb
COPY LICENSE /
WORKDIR /lib/eventstore
COPY LICENSE /

# Alpine with curl, for the health checks of compose files. The program itself needs nothing from it.
FROM curlimages/curl:8.17.0
# The data directories are world-writable, because compose files often set the vendor's user.
COPY --from=folders --chmod=777 /lib/ /var/lib/
COPY eventstore LICENSE archive-files/eventstore/NOTICES /
# For docker exec. A second copy of the program would double its size, and a link needs RUN.
ENV PATH=$PATH:/
USER 65532:65532
WORKDIR /
EXPOSE 1113 2113
# There is no start period, because Docker checks only every 5 seconds during one.
HEALTHCHECK --interval=1s --timeout=5s --retries=120 CMD ["/eventstore", "health-check", "/"]
ENTRYPOINT ["/eventstore", "serve", "--tcp", "0.0.0.0:1113", "--http", "0.0.0.0:2113", "--no-auth", "--insecure", "--page", "off", "--container=/"]
