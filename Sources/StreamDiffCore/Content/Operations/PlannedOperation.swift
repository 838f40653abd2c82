/// One operation of a patch, before its value is fetched.
public struct PlannedOperation: Hashable, Sendable {
  public enum Change: Hashable, Sendable {
    case put(valueBytes: Int)
    case delete
  }

  public var key: [UInt8]
  public var change: Change
  /// What the receiver had when the two sides were compared.
  public var expectation: Expectation

  public init(key: [UInt8], change: Change, expectation: Expectation) {
    self.key = key
    self.change = change
    self.expectation = expectation
  }
}
