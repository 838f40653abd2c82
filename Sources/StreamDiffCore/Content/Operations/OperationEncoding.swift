/// The encoding of operations in log entries and in the plain bytes of chunks. Operations follow one another without a
/// gap, each as:
///
///     kind u8 (1 put, 2 delete, 4 and 5 the same with a deadline) | key length varint | key
///     | expectation u8 (0 none, 1 key is absent, 2 digest follows) | [expected entry digest, 32 bytes]
///     | 4 and 5 only: `KeyDeadline.bytes` | put only: value length varint | value
///
/// Varints are protobuf's (LEB128), at most five bytes long. Kind 3 is `DeltaGroup.kind`.
public enum OperationEncoding {
  static let put: UInt8 = 1
  static let delete: UInt8 = 2
  static let putWithDeadline: UInt8 = 4
  static let deleteAtDeadline: UInt8 = 5

  static let expectsAny: UInt8 = 0
  static let expectsAbsence: UInt8 = 1
  static let expectsDigest: UInt8 = 2

  /// The maximum size of an operation: kind, expectation and digest, deadline, two lengths, key and value.
  public static let maximumBytes = Limits.keyBytes + Limits.valueBytes + 64

  /// - Throws: `OperationError` when the key is empty, or key or value is beyond `Limits`.
  public static func append(
    put key: Span<UInt8>, expecting expectation: Expectation, value: Span<UInt8>,
    deadline: KeyDeadline? = nil, to bytes: inout [UInt8]
  ) throws(OperationError) {
    guard value.count <= Limits.valueBytes else { throw .value(of: value.count) }
    try append(
      kind: deadline == nil ? put : putWithDeadline, key: key, expecting: expectation, reserving: value.count,
      to: &bytes)
    if let deadline { bytes += deadline.bytes }
    Varint.append(value.count, to: &bytes)
    bytes.append(copying: value)
  }

  /// - Throws: `OperationError` when the key is empty or beyond `Limits.keyBytes`.
  public static func append(
    deleting key: Span<UInt8>, expecting expectation: Expectation, deadline: KeyDeadline? = nil,
    to bytes: inout [UInt8]
  ) throws(OperationError) {
    try append(
      kind: deadline == nil ? delete : deleteAtDeadline, key: key, expecting: expectation, reserving: 0,
      to: &bytes)
    if let deadline { bytes += deadline.bytes }
  }

  public static func append(
    put key: [UInt8], expecting expectation: Expectation, value: [UInt8], deadline: KeyDeadline? = nil,
    to bytes: inout [UInt8]
  ) throws(OperationError) {
    try append(put: key.span, expecting: expectation, value: value.span, deadline: deadline, to: &bytes)
  }

  public static func append(
    deleting key: [UInt8], expecting expectation: Expectation, deadline: KeyDeadline? = nil,
    to bytes: inout [UInt8]
  ) throws(OperationError) {
    try append(deleting: key.span, expecting: expectation, deadline: deadline, to: &bytes)
  }

  private static func append(
    kind: UInt8, key: Span<UInt8>, expecting expectation: Expectation, reserving valueBytes: Int,
    to bytes: inout [UInt8]
  ) throws(OperationError) {
    guard !key.isEmpty else { throw OperationError(.malformed, "the key is empty") }
    guard key.count <= Limits.keyBytes else { throw .key(of: key.count) }
    bytes.reserveRoom(for: key.count + valueBytes + 64)
    bytes.append(kind)
    Varint.append(key.count, to: &bytes)
    bytes.append(copying: key)
    switch expectation {
    case .any: bytes.append(expectsAny)
    case .absent: bytes.append(expectsAbsence)
    case .digest(let digest):
      bytes.append(expectsDigest)
      digest.append(to: &bytes)
    }
  }
}

extension OperationError {
  static func key(of count: Int) -> OperationError {
    OperationError(.tooLarge, "a key of \(count) bytes; the limit is \(Limits.keyBytes)")
  }

  static func value(of count: Int) -> OperationError {
    OperationError(.tooLarge, "a value of \(count) bytes; the limit is \(Limits.valueBytes)")
  }
}

/// Protobuf's unsigned variable-length integers (LEB128): seven bits a byte, low bits first, the
/// eighth bit set on all but the last.
enum Varint {
  /// The result of a read. Lengths here are below 2³⁵, so that a sixth byte is an error.
  enum Reading {
    case value(Int, end: Int)
    case incomplete
    case tooLong
  }

  static let maximumBytes = 5

  static func append(_ value: Int, to bytes: inout [UInt8]) { bytes.append(varint: UInt64(value)) }

  @inline(__always)
  static func read(_ bytes: Span<UInt8>, at start: Int) -> Reading {
    var value = 0
    var position = start
    while position < bytes.count {
      guard position - start < maximumBytes else { return .tooLong }
      let byte = Int(bytes[position])
      value |= (byte & 0x7f) << (7 * (position - start))
      position += 1
      if byte < 0x80 { return .value(value, end: position) }
    }
    return position - start < maximumBytes ? .incomplete : .tooLong
  }
}
