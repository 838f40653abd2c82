/// Encodes the frames of a patch.
///
///     plan bytes u32 | data bytes u32 | compressed plan bytes u32 | compressed data bytes u32
///       | compressed plan | compressed data | SHA-256(previous frame's digest | plan | data)
///
/// The SHA-256 of the header takes the place of the previous digest in the first frame.
package struct RootPatchFrameWriter: Sendable {
  private var digest: Digest

  package init(after header: RootPatchHeader) { digest = SHA256.digest(header.encoded) }

  /// Compresses the data of a frame that has some.
  package static func pack(_ data: [UInt8], prefix: [UInt8], level: Int32, effort: PatchEffort)
    throws(CodecError) -> DenseCodec.Frame
  {
    // Higher levels find better matches by themselves than a dense long-distance index gives them.
    var index: PrefixCodec.Index = .sparse
    if level < 6 { index = effort == .quick && DenseCodec.isText(data) ? .medium : .dense }
    return try DenseCodec.compress(data, prefix: prefix, level: level, index: index, effort: effort)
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

/// The four sizes with which a frame starts, within the limits of the format.
struct FrameSizes {
  static let byteCount: Int = 16

  let plan: Int
  let data: Int
  let packedPlan: Int
  let packedData: Int

  /// - Returns: `nil` if the reader has too few bytes.
  init?(from reader: inout LittleEndianReader) throws(RootPatchError) {
    guard let plan = reader.u32(), let data = reader.u32(), let packedPlan = reader.u32(),
      let packedData = reader.u32()
    else { return nil }
    // zstd adds less than 1 % and 64 bytes to input that it cannot compress.
    guard plan <= RootPatchLimits.planBytes, data <= RootPatchLimits.dataBytes,
      packedPlan <= plan + plan / 100 + 64, packedData <= (data == 0 ? 0 : data + data / 100 + 64)
    else { throw RootPatchError("a frame is too large") }
    (self.plan, self.data) = (Int(plan), Int(data))
    (self.packedPlan, self.packedData) = (Int(packedPlan), Int(packedData))
  }
}

extension RootPatch {
  /// Whether a thorough encoder would make the patch much smaller. Blocks if it is in a file.
  package func hasQuickFrames() throws -> Bool {
    var offset = RootPatchHeader.byteCount
    while offset < byteCount {
      var reader = LittleEndianReader(try read(from: offset, count: FrameSizes.byteCount))
      guard let sizes = try FrameSizes(from: &reader) else { return false }
      let start = min(byteCount, offset + FrameSizes.byteCount + sizes.packedPlan)
      if sizes.data > 0, DenseCodec.isQuick(try read(from: start, count: 8)) { return true }
      offset = start + sizes.packedData + Digest.byteCount
    }
    return false
  }
}

/// Where the runs of a dense or word frame take its data from.
package struct FrameAlignment: Sendable {
  fileprivate var runs: [DenseRun] = []

  package init() {}

  /// The offsets in the prefix that correspond to these offsets in the data.
  package func sources(of offsets: Range<Int>) -> [Range<Int>] {
    runs[runs.partitioningIndex { $0.end > offsets.lowerBound }...].prefix { $0.start < offsets.upperBound }
      .map { max($0.start, offsets.lowerBound) + $0.shift..<min($0.end, offsets.upperBound) + $0.shift }
  }
}

/// A frame with its prefix. Any thread can decompress it, and check its SHA-256.
package struct UnverifiedFrame: Sendable {
  package typealias Content = (plan: RootPatchPlan, data: [UInt8], alignment: FrameAlignment)

  fileprivate let plan: RootPatchPlan
  fileprivate let encodedPlan: [UInt8]
  fileprivate let packedData: [UInt8]
  package let prefix: [UInt8]
  package let dataBytes: Int
  /// The digests that the patch states for the frame before and for this one.
  fileprivate let digests: (previous: Digest, own: Digest)

  /// Decompresses the data. The result is valid only if all earlier frames have passed, too.
  package func verified() throws(RootPatchError) -> Content {
    let content = try unverified()
    guard digests.previous.chained(plan: encodedPlan, data: content.data) == digests.own else {
      throw RootPatchError("a frame fails its SHA-256: the patch is damaged, or the base has changed")
    }
    return content
  }

  /// Decompresses the data for a caller that checks the root of the whole result before it uses any of it.
  package func unverified() throws(RootPatchError) -> Content {
    var (data, alignment) = ([UInt8](), FrameAlignment())
    if dataBytes > 0 {
      (data, alignment.runs) = try RootPatchFrameReader.unpack(packedData, prefix: prefix, bytes: dataBytes)
    }
    return (plan, data, alignment)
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
    guard let sizes = try FrameSizes(from: &reader), let packedPlan = reader.take(sizes.packedPlan),
      let packedData = reader.take(sizes.packedData), let expected = reader.digest()
    else { return nil }
    position = buffer.count - reader.remaining

    guard !DeflateFrame.isOne(packedPlan), DenseCodec.kind(of: packedPlan) == .zstd else {
      throw RootPatchError("a plan is not a zstd frame")
    }
    let encodedPlan = try Self.unpack(Array(packedPlan), prefix: [], bytes: sizes.plan).plain
    let plan = try RootPatchPlan(decoding: encodedPlan)
    let frame = UnverifiedFrame(
      plan: plan, encodedPlan: encodedPlan, packedData: Array(packedData),
      prefix: sizes.data > 0 ? try prefix(plan) : [], dataBytes: sizes.data, digests: (digest, expected))
    digest = expected
    isComplete = plan.isLast
    return frame
  }

  fileprivate static func unpack(_ frame: [UInt8], prefix: [UInt8], bytes: Int) throws(RootPatchError)
    -> (plain: [UInt8], runs: [DenseRun])
  {
    do {
      guard DeflateFrame.isOne(frame) else {
        return try DenseCodec.decode(frame, prefix: prefix, plainBytes: bytes)
      }
      return (try DeflateFrame.decompress(frame, prefix: prefix, plainBytes: bytes), [])
    } catch {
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
