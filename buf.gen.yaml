version: v2
plugins:
  - local: protoc-gen-go
    out: .
    opt:
      - module=github.com/keyquorum/keyquorum
      # These two packages have moved. Their go_package options stay, because buf counts a change as breaking.
      - Mkeyquorum/legacy/v1/api.proto=github.com/keyquorum/keyquorum/internal/compat/oldapi/oldpb
      - Mkeyquorum/legacy/log/v1/log.proto=github.com/keyquorum/keyquorum/internal/compat/migrate/logpb
  - local: protoc-gen-connect-go
    out: .
    opt:
      - module=github.com/keyquorum/keyquorum
      # Handlers and clients have one interface: a request and a context in, an answer out.
      - simple=true
