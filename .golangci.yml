version: "2"
linters:
  default: none
  enable: # without govet, because make lint runs go vet
    - errcheck
    - staticcheck
    - unused
    - ineffassign
    - errorlint
    - bodyclose
    - noctx
    - contextcheck
    - sloglint
    - nolintlint
    - usetesting
    - modernize
    - misspell
    - unparam
  settings:
    errcheck:
      # Closing what was only read cannot lose anything.
      exclude-functions:
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*os.File).Close
        - (*os.Root).Close
        - os.Remove
        - os.RemoveAll
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    sloglint:
      attr-only: false
      no-mixed-args: true
    staticcheck:
      checks: ["all", "-ST1000", "-ST1003", "-ST1020", "-ST1021", "-ST1022", "-QF1008"]
  exclusions:
    rules:
      - path: _test\.go
        linters: [errcheck, noctx, bodyclose, contextcheck, unparam]
      # One function drains and closes the bodies of all answers there.
      - path: internal/registry/upload\.go
        linters: [bodyclose]
