# The deb and the rpm. deploy/release sets the variables. Every file has a mode, so that the builder's umask has no effect.
name: keyquorum
arch: ${ARCH}
version: ${VERSION}
version_schema: none
release: "1"
section: net
maintainer: The Keyquorum authors
license: Apache-2.0
description: |-
  Replicated store of per-session JWT signing keys
  Keyquorum issues, verifies and revokes JWTs. This package has the server,
  the gateway for reverse proxies, the command line, and the manual.

scripts:
  preinstall: deploy/packages/preinstall
  postinstall: deploy/packages/reload
  preremove: deploy/packages/preremove
  postremove: deploy/packages/reload

deb:
  predepends: [passwd]
rpm:
  buildhost: localhost
overrides:
  rpm:
    depends: [/usr/sbin/useradd]

contents:
  - src: ${BINARY}
    dst: /usr/bin/keyquorum
    expand: true
    file_info: {mode: 0755}
  - src: deploy/packages/*.service
    dst: /usr/lib/systemd/system/
    file_info: &public {mode: 0644}

  - dst: /etc/keyquorum
    type: dir
    file_info: {mode: 0700, owner: keyquorum, group: keyquorum}
  - dst: /etc/keyquorum-gateway
    type: dir
    file_info: {mode: 0750, group: keyquorum-gateway}
  - src: deploy/packages/gateway.yaml
    dst: /etc/keyquorum-gateway/gateway.yaml
    type: config|noreplace
    file_info: *public
  - src: deploy/packages/default
    dst: /etc/default/keyquorum
    type: config|noreplace
    file_info: *public

  - src: ${STAGE}/completions/bash
    dst: /usr/share/bash-completion/completions/keyquorum
    expand: true
    file_info: *public
  - src: ${STAGE}/completions/fish
    dst: /usr/share/fish/vendor_completions.d/keyquorum.fish
    expand: true
    file_info: *public
  - src: ${STAGE}/completions/zsh
    dst: /usr/share/zsh/vendor-completions/_keyquorum
    packager: deb
    expand: true
    file_info: *public
  - src: ${STAGE}/completions/zsh
    dst: /usr/share/zsh/site-functions/_keyquorum
    packager: rpm
    expand: true
    file_info: *public

  # deploy/release/manual has set the modes and times of these files.
  - src: ${STAGE}/manual
    dst: /usr/share/doc/keyquorum
    type: tree
    expand: true
  - src: LICENSE
    dst: /usr/share/doc/keyquorum/copyright
    file_info: *public
  - src: ${LICENSES}
    dst: /usr/share/doc/keyquorum/THIRD_PARTY_LICENSES
    expand: true
    file_info: *public
