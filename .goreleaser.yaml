# Builds the programs, their archives, the npm and Python packages and the container image.
# docs/maintainers/releasing.md says when to run it.
version: 2
project_name: eventstore

git:
  ignore_tags: ["*/v*"] # those of the nested modules

before:
  hooks: [.ci/archive-files]

builds:
  - &program
    id: eventstore
    binary: eventstore
    main: ./cmd/eventstore
    goos: [linux, darwin, windows]
    goarch: [amd64, arm64]
    env: [CGO_ENABLED=0, GOWORK=off]
    flags: [-trimpath]
    ldflags: ["-s -w -X github.com/goeventstore/eventstore/internal/cli/program.release=v{{ .Version }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"
    hooks:
      post:
        - cmd: go run -trimpath ./tests/repo/pack -version {{ .Version }} -system {{ .Os }}/{{ .Arch }} -program "{{ .Path }}" -out dist
  - <<: *program
    id: chief
    binary: chief
    dir: chief
    main: ./cmd/chief
    hooks: {}

archives:
  - &archive
    id: eventstore
    ids: [eventstore]
    name_template: "{{ .Binary }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    format_overrides:
      - goos: windows
        formats: [zip]
    files:
      - LICENSE
      - {src: archive-files/eventstore, dst: .}
  - <<: *archive
    id: chief
    ids: [chief]
    files:
      - LICENSE
      - {src: archive-files/chief, dst: .}

checksum:
  name_template: checksums.txt
  extra_files: &packages
    - glob: dist/*.tgz
    - glob: dist/*.whl

# IMAGE is the name of the image, with the registry that gets it.
dockers:
  - &image
    ids: [eventstore]
    dockerfile: cmd/eventstore/Dockerfile
    extra_files: [LICENSE, archive-files/eventstore/NOTICES]
    use: buildx
    goarch: amd64
    image_templates: ["{{ .Env.IMAGE }}:{{ .Version }}-amd64"]
    build_flag_templates: [--platform=linux/amd64, --provenance=false]
  - <<: *image
    goarch: arm64
    image_templates: ["{{ .Env.IMAGE }}:{{ .Version }}-arm64"]
    build_flag_templates: [--platform=linux/arm64, --provenance=false]

docker_manifests:
  - name_template: "{{ .Env.IMAGE }}:{{ .Version }}"
    image_templates: ["{{ .Env.IMAGE }}:{{ .Version }}-amd64", "{{ .Env.IMAGE }}:{{ .Version }}-arm64"]

changelog:
  disable: true # CHANGELOG.md has it

release:
  github: {owner: goeventstore, name: eventstore}
  draft: true
  prerelease: auto
  extra_files: *packages
