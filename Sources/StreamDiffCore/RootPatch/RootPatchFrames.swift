/// Encodes the frames of a patch.
///
///     plan bytes u32 | data bytes u32 | compressed plan bytes u32 | compressed data bytes u32
///       | compressed plan | compressed data | SHA-256(previous frame's digest | plan | data)
///
/// The SHA-256 of the header takes the place of the previous digest in the first frame.
package struct RootPatchFrameWriter: Sendable {
  private var digest: Digest

  package init(after header: RootPatchHeader) { digest = SHA256.digest(header.encoded) }

  package mutating func frame(plan: [UInt8], data: [UInt8], prefix: [UInt8], level: Int32) throws(CodecError)
    -> [UInt8]
  {
    let packed = try Self.pack(data, prefix: prefix, level: level, allowsDense: false)
    return try frame(plan: plan, data: data, packedData: packed?.bytes ?? [], level: level)
  }

  /// Compresses the data of a frame.
  /// - Returns: `nil` if there is none.
  package static func pack(_ data: [UInt8], prefix: [UInt8], level: Int32, allowsDense: Bool)
    throws(CodecError) -> DenseCodec.Frame?
  {
    guard !data.isEmpty else { return nil }
    // Higher levels find better matches by themselves than a dense long-distance index gives them.
    return try DenseCodec.compress(
      data, prefix: prefix, level: level, isThorough: level < 6, allowsDense: allowsDense)
  }

  package mutating func frame(plan: [UInt8], data: [UInt8], packedData: [UInt8], level: Int32)
    throws(CodecError) -> [UInt8]
  {
    let packedPlan = try PrefixCodec.compress(plan, prefix: [], level: level)
    var frame: [UInt8] = []
    for part in [plan, data, packedPlan, packedData] { frame.append(littleEndian: UInt32(part.count)) }
    frame += packedPlan
    frame += packedData
    digest = digest.chained(plan: plan, data: data)
    digest.append(to: &frame)
    return frame
  }
}

/// A decompressed frame. It gives up its content only after its SHA-256 has matched, which any thread can check.
package struct UnverifiedFrame: Sendable {
  package typealias Content = (plan: RootPatchPlan, data: [UInt8])

  fileprivate let content: Content
  fileprivate let encodedPlan: [UInt8]
  /// The digests that the patch states for the frame before and for this one.
  fileprivate let digests: (previous: Digest, own: Digest)

  package var dataBytes: Int { content.data.count }

  /// The result is valid only if all earlier frames have passed, too.
  package func verified() throws(RootPatchError) -> Content {
    guard digests.previous.chained(plan: encodedPlan, data: content.data) == digests.own else {
      throw RootPatchError("a frame fails its SHA-256: the patch is damaged, or the base has changed")
    }
    return content
  }
}

/// Splits the bytes of a patch into its header and frames. It buffers one frame, and the input may be hostile.
package struct RootPatchFrameReader: Sendable {
  private var buffer: [UInt8] = []
  private var position = 0
  private var digest = Digest.withheld
  package private(set) var header: RootPatchHeader?
  /// Whether the last frame has been read.
  package private(set) var isComplete = false
  package private(set) var hasDenseFrames = false

  package init() {}

  /// Adds input. Call `next` until it returns `nil` before adding more.
  package mutating func append(_ bytes: [UInt8]) throws(RootPatchError) {
    if position == buffer.count {
      buffer = bytes
    } else if position == 0 {
      buffer += bytes
    } else {
      buffer = buffer[position...] + bytes
    }
    position = 0
    guard header == nil, buffer.count >= RootPatchHeader.byteCount else { return }
    let header = try RootPatchHeader(decoding: buffer[...])
    self.header = header
    digest = SHA256.digest(header.encoded)
    position = RootPatchHeader.byteCount
  }

  /// - Parameter prefix: reads the base content that a plan names.
  /// - Returns: `nil` until another frame is complete.
  package mutating func next(prefix: (RootPatchPlan) throws -> [UInt8]) throws -> UnverifiedFrame? {
    guard header != nil, position < buffer.count else { return nil }
    guard !isComplete else { throw RootPatchError("bytes follow its last frame") }
    var reader = LittleEndianReader(buffer[position...])
    guard let planBytes = reader.u32(), let dataBytes = reader.u32(), let packedPlanBytes = reader.u32(),
      let packedDataBytes = reader.u32()
    else { return nil }
    // zstd adds less than 1 % and 64 bytes to input that it cannot compress.
    guard planBytes <= RootPatchLimits.planBytes, dataBytes <= RootPatchLimits.dataBytes,
      packedPlanBytes <= planBytes + planBytes / 100 + 64,
      packedDataBytes <= (dataBytes == 0 ? 0 : dataBytes + dataBytes / 100 + 64)
    else { throw RootPatchError("a frame is too large") }
    guard let packedPlan = reader.take(Int(packedPlanBytes)),
      let packedData = reader.take(Int(packedDataBytes)),
      let expected = reader.digest()
    else { return nil }
    position = buffer.count - reader.remaining

    guard !DenseCodec.isDense(packedPlan) else { throw RootPatchError("a plan is not a zstd frame") }
    let encodedPlan = try Self.unpack(packedPlan, prefix: [], bytes: planBytes)
    let plan = try RootPatchPlan(decoding: encodedPlan)
    let data = dataBytes == 0 ? [] : try Self.unpack(packedData, prefix: prefix(plan), bytes: dataBytes)
    let previous = exchange(&digest, with: expected)
    isComplete = plan.isLast
    if DenseCodec.isDense(packedData) { hasDenseFrames = true }
    return UnverifiedFrame(content: (plan, data), encodedPlan: encodedPlan, digests: (previous, expected))
  }

  private static func unpack(_ frame: ArraySlice<UInt8>, prefix: [UInt8], bytes: UInt32)
    throws(RootPatchError)
    -> [UInt8]
  {
    do { return try DenseCodec.decompress(Array(frame), prefix: prefix, plainBytes: Int(bytes)) } catch {
      throw RootPatchError(error.detail)
    }
  }
}

extension Digest {
  fileprivate func chained(plan: [UInt8], data: [UInt8]) -> Digest {
    var hash = SHA256()
    for part in [bytes, plan, data] { hash.update(part) }
    return hash.finish()
  }
}
