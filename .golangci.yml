# What the linters ask. Each is here because it has caught a kind of fault that matters here; a check that is switched
# off has its reason beside it. A line that has to differ says so itself: //nolint:LINTER // reason.
version: "2"

run:
  timeout: 20m
  # The fault is in the tools' pins, not in go.mod, if these two disagree.
  modules-download-mode: readonly

issues:
  # All that is found is shown, however often the same kind.
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable: [gofumpt, gci]
  settings:
    gofumpt:
      module-path: github.com/keyquorum/keyquorum
    gci:
      sections: [standard, default, prefix(github.com/keyquorum/keyquorum)]
  exclusions:
    generated: strict
    # Unlike the linters, the formatters walk all folders. This one has build output: patched copies and earlier releases.
    paths: [^bin/]

linters:
  default: none
  enable:
    # Errors: none dropped, none lost in wrapping, none compared by text.
    - errcheck
    - errorlint
    - nilnesserr
    # What lives and what is waited for: contexts, bodies, goroutines.
    - bodyclose
    - containedctx
    - fatcontext
    - noctx
    # Correctness.
    - bidichk
    - copyloopvar
    - durationcheck
    - exhaustive
    - gocheckcompilerdirectives
    - govet
    - ineffassign
    - makezero
    - reassign
    - staticcheck
    - unconvert
    - unparam
    - unused
    - wastedassign
    # Secrets and the network.
    - gosec
    - nosprintfhostport
    # Shape: short functions, documented names, the words spelt right.
    - depguard
    - forbidigo
    - funlen
    - gocognit
    - gochecknoinits
    - gocritic
    - intrange
    - misspell
    - modernize
    - nakedret
    - nestif
    - nolintlint
    - predeclared
    - revive
    - sloglint
    - usestdlibvars
    - whitespace
    # Tests.
    - testableexamples
    - thelper
    - usetesting

  settings:
    depguard:
      rules:
        # test/arch checks who may know whom among the project's own packages. These are about everyone else's.
        superseded:
          list-mode: lax
          deny:
            - pkg: math/rand$
              desc: math/rand/v2 is its successor; keys and ids come from crypto/rand
            - pkg: io/ioutil
              desc: io and os have what it had
            - pkg: github.com/golang/protobuf
              desc: google.golang.org/protobuf is its successor
            - pkg: github.com/stretchr/testify
              desc: tests use testing alone
        log:
          list-mode: lax
          files: ["!**/internal/gossip/*.go"]
          deny:
            - pkg: log$
              desc: memberlist asks for one; everyone else logs through slog
        hclog:
          list-mode: lax
          files: ["!**/node/consensus/*.go", "!**/node/consensus/raftnet/*.go", "!**/internal/datadir/*.go"]
          deny:
            - pkg: github.com/hashicorp/go-hclog
              desc: raft asks for it, where raft is set up; everyone else logs through slog

    errcheck:
      exclude-functions:
        # A terminal or pipe that is gone cannot be told so.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        # Documented to return no error.
        - (*strings.Builder).WriteString
        - (*bytes.Buffer).Write
        - (*bytes.Buffer).WriteString

    exhaustive:
      # Maps are tables, which may well say nothing about some values.
      check: [switch]
      # A default that was written down is a decision about the values that come later.
      default-signifies-exhaustive: true
      # An enum of someone else's grows without asking; code picks out the values that mean something to it.
      ignore-types: ["^(connectrpc\\.com|google\\.golang\\.org|github\\.com/hashicorp)/"]

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^fmt\.Print(|f|ln)$
          msg: write to the writer that was handed in, or log through slog
        - pattern: ^time\.Sleep$
          msg: wait on a condition, a timer with a context, or virtual time (testing/synctest)
        - pattern: ^context\.(Background|TODO)$
          msg: take the caller's context; only main and the root of what lives on its own start one
        - pattern: ^os\.Exit$
          msg: return an exit code; only main ends the process

    funlen:
      # Nearly all functions are under 35 lines; these are the bounds past which one is taken apart.
      lines: 60
      statements: 40
      ignore-comments: true

    gocognit:
      min-complexity: 20

    gocritic:
      enabled-tags: [diagnostic, performance]
      enabled-checks: [boolExprSimplify, emptyFallthrough, emptyStringTest, nestingReduce, typeAssertChain, unnecessaryBlock, yodaStyleExpr]
      disabled-checks:
        # Values of 80 bytes and more are copied here on purpose: what a View holds is never changed, and a copy says so.
        - hugeParam
        - rangeValCopy
        # Reports sentences.
        - commentedOutCode

    gosec:
      excludes:
        # Unhandled errors: errcheck does this with types.
        - G104
        # A file opened by a name in a variable: the data directory and the keyring are named by the operator.
        - G304
        - G703
        # Conversions of integers: it reports those whose bounds are checked a line above, and every varint of a format.
        # Decoders are fuzzed instead.
        - G115

    govet:
      enable-all: true
      disable:
        # Reordering fields for size fights grouping them by meaning; what is held by the million is laid out by hand.
        - fieldalignment
        # An err that shadows an err is how Go is written.
        - shadow

    misspell:
      # Prose is British here, as in the design; only plain misspellings are reported.
      mode: default

    nestif:
      min-complexity: 5

    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: false

    revive:
      # Only the rules named here are on.
      rules:
        - name: atomic
        - name: blank-imports
        - name: context-as-argument
          arguments:
            # Test helpers have t first, as the testing package's own do.
            - allow-types-before: "*testing.T,*testing.B,testing.TB"
        - name: context-keys-type
        - name: datarace
        - name: defer
          arguments: [[loop, method-call, recover, immediate-recover]]
        - name: dot-imports
        - name: early-return
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
          arguments: [disableStutteringCheck, sayRepetitiveInsteadOfStutters]
        - name: identical-branches
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: superfluous-else
        - name: time-equal
        - name: time-naming
        - name: unconditional-recursion
        - name: unexported-return
        - name: unreachable-code
        - name: unused-parameter
          arguments:
            - allow-regex: ^_
        - name: var-declaration
        - name: waitgroup-by-value

    sloglint:
      no-mixed-args: true
      no-global: all
      static-msg: true
      msg-style: lowercased
      key-naming-case: snake
      # Names under which a secret could only be logged by mistake.
      forbidden-keys: [token, key_material, secret, sealed, keyring, claims, authorization]

    staticcheck:
      checks:
        - all
        # A package comment says why the package is there, not always with the words "Package x": revive asks for one.
        - -ST1000
        # Documentation sentences start where they read best ("A Foo is", "Err… says"): revive asks for their presence.
        - -ST1020
        - -ST1021
        - -ST1022
        # Suggestions of an editor, not faults.
        - -QF*

    thelper:
      # t.Helper() is of no use to a function literal, as the bubbles of synctest and the cases of a table are.
      test: {begin: false}
      benchmark: {begin: false}
      tb: {begin: false, name: false}
      fuzz: {begin: false}

    usetesting:
      # What lives until a Cleanup ends it must not end with the test's context, which comes just before.
      context-background: false
      context-todo: true

  exclusions:
    generated: strict
    presets: []
    rules:
      # Tests: long tables and stories are read from top to bottom; a dropped error shows as the wrong result a line
      # later; a permissive mode in a test's own folder harms no one; misspelt words are what some are about; and
      # usetesting has its own word on contexts. Sleeping is fine in a synctest bubble, which test/arch looks after.
      - path: _test\.go$
        linters: [durationcheck, errcheck, errorlint, forbidigo, funlen, gocognit, gosec, misspell, noctx, unparam]
      # The harness is test code in files that other packages import.
      - path: ^test/
        linters: [errcheck, forbidigo, gosec, unparam]
      # A command prints for a living, starts contexts and ends the process.
      - path: ^(cmd|docs/examples/webapp|docs/examples/adopting|docs/examples/minimal)/
        linters: [forbidigo]
      # A deferred Close is of what was read. What was written is closed by hand, for the error.
      - linters: [errcheck]
        source: defer .*\.Close\(\)
      # Opening a listener waits for nothing.
      - linters: [noctx]
        text: net\.Listen
      # The methods of fmt, encoding and slog mean what their interfaces say.
      - linters: [revive]
        text: exported method \w+\.(GoString|Format|LogValue|MarshalText|MarshalJSON|MarshalBinary|GobEncode) should have comment
      # So do the methods of cli.Command, cli.Checker and kong.HelpProvider.
      - linters: [revive]
        path: ^cmd/
        text: exported method \w+\.(Run|Check|Help) should have comment
      # The client's kinds of error are its own sentinels, kept apart from what they wrap: they are compared as values.
      - linters: [errorlint]
        path: ^(internal/rpcclient|cmd)/
        source: \.(kind|Kind\(\))|case .*\bErr[A-Z]
      # Bridges from other loggers pass on the message and have no context.
      - path: ^(internal/gossip/log|node/consensus/log)\.go$
        linters: [forbidigo, sloglint]
