/// The state that a key must have for an operation on it to take effect.
public enum Expectation: Hashable, Sendable {
  /// The operation applies to any state of the key.
  case any
  /// The key is absent.
  case absent
  /// The key has an entry with this digest (`EntryDigest`).
  case digest(Digest)
}

/// One change of one key, with its own copy of key and value. Bulk paths keep operations encoded instead
/// (`OperationEncoding`) and borrow their keys and values (`OperationLayout`).
public struct Operation: Hashable, Sendable {
  public enum Change: Hashable, Sendable {
    case put(value: [UInt8])
    case delete
  }

  /// 1 byte to `Limits.keyBytes`.
  public var key: [UInt8]
  public var expectation: Expectation
  public var change: Change
  /// For a put, when the key expires; `nil` clears its deadline. For a deletion, the deadline that the key must have.
  package var deadline: KeyDeadline?

  public init(key: [UInt8], expectation: Expectation = .any, change: Change) {
    self.key = key
    self.expectation = expectation
    self.change = change
  }

  /// Encodes the operation with `OperationEncoding`.
  public func encode() throws(OperationError) -> [UInt8] {
    var bytes: [UInt8] = []
    switch change {
    case .put(let value):
      try OperationEncoding.append(
        put: key, expecting: expectation, value: value, deadline: deadline, to: &bytes)
    case .delete:
      try OperationEncoding.append(deleting: key, expecting: expectation, deadline: deadline, to: &bytes)
    }
    return bytes
  }
}

/// An operation that is malformed or exceeds a limit.
public struct OperationError: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: Sendable {
    /// The bytes do not follow `OperationEncoding`.
    case malformed
    /// The key is longer than `Limits.keyBytes`, or the value than `Limits.valueBytes`.
    case tooLarge
  }

  public var code: Code
  public var detail: String

  init(_ code: Code, _ detail: String) {
    self.code = code
    self.detail = detail
  }

  public var description: String { "operation: \(detail)" }
}
