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
    modernize:
      # A literal may name its embedded field, as the examples of Kubernetes do: ObjectMeta: metav1.ObjectMeta{Name: name}.
      disable: [embedlit]
    sloglint:
      attr-only: false
      no-mixed-args: true
    staticcheck:
      checks: ["all", "-ST1000", "-ST1003", "-ST1020", "-ST1021", "-ST1022", "-QF1008"]
  exclusions:
    rules:
      - path: _test\.go
        linters: [errcheck, noctx, bodyclose, contextcheck, unparam]
      # distribution's S3 driver has a client of the first AWS SDK, and this package adds to that client.
      - path: internal/builtin/bucketstore/
        linters: [staticcheck]
        text: aws-sdk-go is deprecated
      # One function drains and closes the bodies of all answers there.
      - path: internal/oci/registry/upload\.go
        linters: [bodyclose]
