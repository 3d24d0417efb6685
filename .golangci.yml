# Run by ".ci/run lint". scripts/check/install.sh pins the version.
version: "2"

run:
  tests: true

linters:
  default: standard # errcheck, govet, ineffassign, staticcheck, unused
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - errorlint
    - forbidigo
    - funlen
    - misspell
    - nolintlint
    - revive
    - unconvert
    - unparam
    - usetesting
    - wastedassign
  settings:
    depguard:
      rules:
        leaves: # hashring, lru, membership and transport never meet but in node
          files: ["**/hashring/**", "**/lru/**", "**/membership/**", "**/transport/**", "!$test"]
          deny:
            - pkg: github.com/p2pcache/p2pcache/node
              desc: a leaf does not know the tree
            - pkg: github.com/p2pcache/p2pcache/cmd
              desc: a leaf does not know the tree
        command:
          files: ["**/cmd/**"]
          deny:
            - {pkg: github.com/p2pcache/p2pcache/hashring, desc: the command uses node alone}
            - {pkg: github.com/p2pcache/p2pcache/lru, desc: the command uses node alone}
            - {pkg: github.com/p2pcache/p2pcache/membership, desc: the command uses node alone}
            - {pkg: github.com/p2pcache/p2pcache/transport, desc: the command uses node alone}
    errcheck:
      exclude-functions:
        - io.WriteString
        - (net/http.ResponseWriter).Write
        - fmt.Fprintln
        - fmt.Fprintf
    forbidigo:
      forbid:
        - pattern: ^print(ln)?$
          msg: log with zerolog
    funlen:
      lines: 60
      statements: -1
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: error-strings
        - name: receiver-naming
        - name: unused-parameter
          disabled: true
  exclusions:
    generated: lax
    presets:
      - std-error-handling
    rules:
      - path: _test\.go
        linters: [errcheck, errorlint, funlen, unparam, bodyclose]
