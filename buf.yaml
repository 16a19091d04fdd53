version: v2
modules:
  - path: rpc/proto
  - path: fsm/proto
  - path: internal/compat/proto
lint:
  use:
    - STANDARD
  except:
    # Enum values are part of the JSON surface by their bare names ("reason": "EXPIRED"). Every enum of the
    # services is nested in its message, which scopes the names, so a prefix would only be noise to callers.
    - ENUM_VALUE_PREFIX
    - ENUM_ZERO_VALUE_SUFFIX
breaking:
  use:
    - FILE
