# The binaries, archives, packages and SBOMs of a release. build.sh sets the environment and adds the rest.
version: 2
project_name: chancery
dist: dist/.work/goreleaser

# A snapshot needs no tag and no remote, and publishes nothing.
snapshot:
  version_template: "{{ .Env.VERSION }}"

# One build for each target, because only whole builds can be skipped.
builds:
  - &linux
    id: linux-amd64
    targets: [linux_amd64]
    skip: '{{ not (contains .Env.TARGETS "linux/amd64") }}'
    main: ./cmd/chancery
    env: [CGO_ENABLED=0]
    flags: [-trimpath]
    ldflags: ["-s -w -buildid= {{ .Env.STAMP }}"]
    tags: [kustomize_disable_go_plugin_support, awskms, gcpkms, azurekms]
    mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}"
  - <<: *linux
    id: linux-arm64
    targets: [linux_arm64]
    skip: '{{ not (contains .Env.TARGETS "linux/arm64") }}'
  - &client
    <<: *linux
    id: darwin-amd64
    targets: [darwin_amd64]
    skip: '{{ not (contains .Env.TARGETS "darwin/amd64") }}'
    tags: [kustomize_disable_go_plugin_support]
  - <<: *client
    id: darwin-arm64
    targets: [darwin_arm64]
    skip: '{{ not (contains .Env.TARGETS "darwin/arm64") }}'
  - <<: *client
    id: windows-amd64
    targets: [windows_amd64]
    skip: '{{ not (contains .Env.TARGETS "windows/amd64") }}'

archives:
  - id: linux
    ids: [linux-amd64, linux-arm64]
    name_template: &name "chancery_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    builds_info: &program {owner: root, group: root, mode: 0755, mtime: "{{ .Env.SOURCE_DATE }}"}
    files:
      - &license
        src: LICENSE
        info: &text {owner: root, group: root, mode: 0644, mtime: "{{ .Env.SOURCE_DATE }}"}
      - &changelog {src: CHANGELOG.md, info: *text}
      - {src: deploy/systemd/*, dst: systemd, strip_parent: true, info: *text}
  - id: clients
    ids: [darwin-amd64, darwin-arm64, windows-amd64]
    name_template: *name
    builds_info: *program
    files: [*license, *changelog]
    format_overrides: [{goos: windows, formats: [zip]}]

nfpms:
  - ids: [linux-amd64, linux-arm64]
    file_name_template: *name
    formats: [deb, rpm]
    description: Certificate authority and identity service for service meshes
    maintainer: The Chancery project
    license: Apache-2.0
    section: admin
    mtime: "{{ .Env.SOURCE_DATE }}"
    rpm: {buildhost: localhost}
    contents:
      - {src: chancery, dst: /usr/bin/kubectl-chancery, type: symlink, file_info: {mode: 0777}}
      - {src: dist/.work/units/*, dst: /usr/lib/systemd/system/, file_info: &file {mode: 0644}}
      - {src: deploy/systemd/chancery.sysusers, dst: /usr/lib/sysusers.d/chancery.conf, file_info: *file}
      - {src: deploy/systemd/chancery.tmpfiles, dst: /usr/lib/tmpfiles.d/chancery.conf, file_info: *file}
      - {dst: /etc/chancery, type: dir, file_info: {mode: 0755}}
      - {src: deploy/systemd/agent.yaml, dst: /etc/chancery/agent.yaml, type: config|noreplace, file_info: *file}
      - {src: deploy/systemd/server.yaml, dst: /etc/chancery/server.yaml, type: config|noreplace, file_info: *file}
      - {src: dist/.work/man/*, dst: /usr/share/man/man1/, file_info: *file}
      - {src: LICENSE, dst: /usr/share/doc/chancery/copyright, file_info: *file}
      - {src: CHANGELOG.md, dst: /usr/share/doc/chancery/CHANGELOG.md, file_info: *file}
    scripts:
      postinstall: deploy/release/postinstall.sh
      preremove: deploy/release/preremove.sh
      postremove: deploy/release/postremove.sh

# Syft reads the modules from each binary, and looks nothing up.
sboms:
  - artifacts: binary
    documents: ["chancery_{{ .Version }}_{{ .Os }}_{{ .Arch }}.spdx.json"]
    args: [scan, "file:$artifact", --source-name=chancery, "--source-version={{ .Version }}", -o, spdx-json=$document]
    env: [SYFT_CHECK_FOR_APP_UPDATE=false]

checksum:
  disable: true # build.sh also covers the image and the chart
