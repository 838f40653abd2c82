package import StreamDiffCore

/// One conditional change of a key in a store. Unlike an `Operation`, it can expect a deadline, or change nothing else.
package struct StoreWrite: Hashable, Sendable {
  package enum Change: Hashable, Sendable {
    /// Without a deadline, it removes the one that the key had.
    case put(value: [UInt8], deadline: KeyDeadline?)
    case delete
    /// Sets or removes the deadline of a key that exists.
    case deadline(KeyDeadline?)
  }

  package enum ExpectedDeadline: Hashable, Sendable {
    case any
    /// With `nil`, the key does not expire or is absent.
    case exactly(KeyDeadline?)

    var deadline: KeyDeadline? { if case .exactly(let deadline) = self { deadline } else { nil } }
  }

  package let key: [UInt8]
  package let expectation: Expectation
  package let expectedDeadline: ExpectedDeadline
  package let change: Change

  package init(key: [UInt8], expectation: Expectation = .any, change: Change) {
    self.key = key
    self.expectation = expectation
    expectedDeadline = .any
    self.change = change
  }

  /// The deadline of a deletion is a condition, and replaces `expected`.
  package init(_ operation: Operation, expectingDeadline expected: ExpectedDeadline = .any) {
    (key, expectation) = (operation.key, operation.expectation)
    switch operation.change {
    case .put(let value):
      (expectedDeadline, change) = (expected, .put(value: value, deadline: operation.deadline))
    case .delete:
      (expectedDeadline, change) = (operation.deadline.map { .exactly($0) } ?? expected, .delete)
    }
  }

  /// The value of a put.
  var value: [UInt8]? { if case .put(let value, _) = change { value } else { nil } }

  /// The deadline that the key has afterwards.
  var deadline: KeyDeadline? {
    switch change {
    case .put(_, let deadline), .deadline(let deadline): deadline
    case .delete: nil
    }
  }

  var changesOnlyDeadline: Bool { if case .deadline = change { true } else { false } }
  var needsDeadlines: Bool { changesOnlyDeadline || deadline != nil || expectedDeadline.deadline != nil }
}

extension ExternalStore {
  package func write(_ operations: [Operation]) async throws -> [StoreOutcome] {
    try await write(operations.map { StoreWrite($0) })
  }
}
