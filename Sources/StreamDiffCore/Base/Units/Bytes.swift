/// Integers in the byte order of our formats on disk and of what is hashed: least significant byte first.
///
/// The generic functions are inlinable, so that other modules get a copy for their type; a call of the unspecialized
/// one costs more than the work.
extension [UInt8] {
  /// The bytes of one integer.
  @inlinable
  public init(littleEndian value: some FixedWidthInteger) {
    self = unsafe Swift.withUnsafeBytes(of: value.littleEndian) { unsafe [UInt8]($0) }
  }

  @inlinable
  public mutating func append(littleEndian value: some FixedWidthInteger) {
    unsafe Swift.withUnsafeBytes(of: value.littleEndian) { unsafe append(contentsOf: $0) }
  }
}

extension FixedWidthInteger where Self: BitwiseCopyable {
  /// Reads the integer that begins at `offset`.
  /// - Returns: `nil` when the bytes end before it does.
  @inlinable
  public init?(littleEndian bytes: RawSpan, at offset: Int) {
    guard offset >= 0, offset <= bytes.byteCount - MemoryLayout<Self>.size else { return nil }
    self.init(littleEndian: unsafe bytes.unsafeLoadUnaligned(fromByteOffset: offset, as: Self.self))
  }
}

/// Takes little-endian integers and bytes from the front of an array; `nil` once they run out.
public struct LittleEndianReader {
  private var bytes: ArraySlice<UInt8>

  public init(_ bytes: ArraySlice<UInt8>) { self.bytes = bytes }
  public init(_ bytes: [UInt8]) { self.bytes = bytes[...] }

  /// Bytes that have not been taken.
  public var remaining: Int { bytes.count }

  public mutating func u8() -> UInt8? { integer() }
  public mutating func u16() -> UInt16? { integer() }
  public mutating func u32() -> UInt32? { integer() }
  public mutating func u64() -> UInt64? { integer() }

  public mutating func digest() -> Digest? {
    take(Digest.byteCount).map { unsafe Digest(copying: $0.span.bytes) }
  }

  public mutating func take(_ count: Int) -> ArraySlice<UInt8>? {
    guard bytes.count >= count else { return nil }
    defer { bytes = bytes.dropFirst(count) }
    return bytes.prefix(count)
  }

  private mutating func integer<Number: FixedWidthInteger & BitwiseCopyable>() -> Number? {
    guard let number = unsafe Number(littleEndian: bytes.span.bytes, at: 0) else { return nil }
    bytes = bytes.dropFirst(MemoryLayout<Number>.size)
    return number
  }
}

extension [UInt8] {
  /// Copies all bytes at once, whatever their number.
  @inline(__always)
  mutating func append(copying bytes: Span<UInt8>) {
    unsafe bytes.withUnsafeBufferPointer { unsafe append(contentsOf: $0) }
  }

  /// Makes room for `more` bytes. Capacity grows at least by half, so that many small appends copy little.
  @inline(__always)
  mutating func reserveRoom(for more: Int) {
    if capacity - count < more { reserveCapacity(Swift.max(count + more, count * 3 / 2)) }
  }

  init(copying bytes: Span<UInt8>) {
    self = unsafe bytes.withUnsafeBufferPointer { unsafe [UInt8]($0) }
  }
}
