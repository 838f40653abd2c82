/// The differences between the numbers in some runs and those in the prefix. They suit arrays in which nearly every number
/// has changed a little, such as the weights of a fine-tuned model.
///
/// Words are little-endian. Each difference is taken modulo the word's range and zigzag-coded, so that a small one has high
/// bytes of zero. A *plane* holds the same byte of all differences, and is compressed by itself:
///
///     word size (2 or 4) | for each plane, from the lowest: compressed size | zstd frame
struct WordDifferences {
  private static let widths: [Int] = [2, 4]
  /// The stretches of a sample, and the size of each.
  private static let sample: (stretches: Int, bytes: Int) = (8, 4096)
  /// Fewer bytes in runs do not repay a word frame.
  private static let leastBytes: Int = 32 << 10
  /// A run continues across so many bytes that agree too little, if the next run has the same distance from the prefix.
  private static let bridgedBytes: Int = 32 << 10
  /// The words of a run from which the encoder tells where its numbers start.
  private static let phaseWords: Int = 256

  let width: Int
  /// Each run has a whole number of words.
  let runs: [DenseRun]
  /// Whether the sample shows that zstd has little chance on the whole frame.
  private(set) var defeatsZstd: Bool = false

  /// Chooses the word size and the start of the words in each run, from a sample.
  /// - Parameter other: the size that another coding makes of a sample's new and old bytes.
  /// - Returns: `nil` unless the differences are clearly smaller than that, and than a zstd frame.
  init?(
    of plain: [UInt8], in found: [DenseRun], prefix: [UInt8],
    other: (_ new: [UInt8], _ old: [UInt8]) throws(CodecError) -> Int
  ) throws(CodecError) {
    let found = Self.bridged(found)
    guard found.byteCount >= max(Self.leastBytes, plain.count / 8) else { return nil }
    let (new, old) = Self.sample(of: found, plain, prefix)
    guard zip(new, old).count(where: !=) >= new.count / 16 else { return nil }
    var best: (differences: Self, bytes: Int)?
    for width in Self.widths {
      let runs = found.compactMap { Self.trimmed($0, toWordsOf: width, plain, prefix) }
      let (words, oldWords) = Self.sample(of: runs, plain, prefix)
      let whole = Self(width: width, runs: [DenseRun(start: 0, source: 0, count: words.count)])
      let bytes = try whole.encoded(words, prefix: oldWords).count * new.count / max(1, words.count)
      if !words.isEmpty, bytes < best?.bytes ?? .max { best = (Self(width: width, runs: runs), bytes) }
    }
    let zstdBytes = try PrefixCodec.compress(new, prefix: old, level: 1).count
    guard let best, best.bytes <= min(zstdBytes, try other(new, old)) / 32 * 31 else { return nil }
    self = best.differences
    defeatsZstd = zstdBytes >= new.count / 8 * 3
  }

  private init(width: Int, runs: [DenseRun]) { (self.width, self.runs) = (width, runs) }

  func encoded(_ plain: [UInt8], prefix: [UInt8]) throws(CodecError) -> [UInt8] {
    var writer = PackedWriter()
    writer.append(width)
    let planes =
      width == 2 ? split(plain, prefix, as: UInt16.self) : split(plain, prefix, as: UInt32.self)
    for plane in planes {
      let packed = try PrefixCodec.compress(symbols: plane)
      writer.append(packed.count)
      writer.bytes += packed
    }
    return writer.bytes
  }

  // MARK: Decoding

  /// Compressed planes whose sizes lie within their bounds.
  struct Planes {
    private let runs: [DenseRun]
    private let frames: [[UInt8]]

    /// - Parameter runs: do not overlap, and lie within the result.
    init(for runs: [DenseRun], from reader: inout PackedReader) throws(SyncProtocolError) {
      let width = try reader.number("size of a word")
      guard widths.contains(width), runs.allSatisfy({ $0.count.isMultiple(of: width) }) else {
        throw .violation("its runs are not made of words of 2 or 4 bytes")
      }
      var frames: [[UInt8]] = []
      for _ in 0..<width {
        let size = try reader.number("size of a plane")
        frames.append(Array(try reader.take(size)))
      }
      (self.runs, self.frames) = (runs, frames)
    }

    /// - Parameter plain: has the bytes of the prefix in all runs.
    func add(to plain: inout [UInt8]) throws(CodecError) {
      let words = runs.byteCount / frames.count
      var planes: [UInt8] = []
      planes.reserveCapacity(runs.byteCount)
      for frame in frames { planes += try PrefixCodec.decompress(frame, prefix: [], plainBytes: words) }
      if frames.count == 2 {
        add(planes, to: &plain, as: UInt16.self)
      } else {
        add(planes, to: &plain, as: UInt32.self)
      }
    }

    private func add<Word: NumberWord>(_ planes: [UInt8], to plain: inout [UInt8], as _: Word.Type) {
      let (width, words) = (Word.bitWidth / 8, planes.count / (Word.bitWidth / 8))
      precondition(
        runs.allSatisfy { $0.start >= 0 && $0.end <= plain.count }, "a run lies outside the result")
      unsafe plain.withUnsafeMutableBytes { plain in
        unsafe planes.withUnsafeBytes { planes in
          var first = 0
          for run in runs {
            for index in 0..<run.count / width {
              var coded = Word.zero
              for byte in 0..<width {
                coded |= unsafe Word(planes[byte &* words &+ first &+ index]) &<< (8 &* byte)
              }
              let offset = run.start &+ index &* width
              let old = unsafe Word(littleEndian: plain.loadUnaligned(fromByteOffset: offset, as: Word.self))
              let new = old &+ (coded &>> 1 ^ (0 &- (coded & 1)))
              unsafe plain.storeBytes(of: new.littleEndian, toByteOffset: offset, as: Word.self)
            }
            first += run.count / width
          }
        }
      }
    }
  }

  // MARK: Encoding

  private func split<Word: NumberWord>(_ plain: [UInt8], _ prefix: [UInt8], as _: Word.Type) -> [[UInt8]] {
    var coded = [Word](repeating: 0, count: runs.byteCount / width)
    var first = 0
    for run in runs {
      let count = run.count / width
      unsafe plain[run.start..<run.end].withUnsafeBytes { new in
        unsafe prefix[run.source..<run.source + run.count].withUnsafeBytes { old in
          unsafe coded[first..<first + count].withUnsafeMutableBufferPointer { coded in
            for index in 0..<count {
              unsafe coded[index] = Word.difference(new, old, at: index &* MemoryLayout<Word>.size)
            }
          }
        }
      }
      first += count
    }
    return (0..<width).map { byte in
      let shift = Word(8 * byte)
      return unsafe [UInt8](unsafeUninitializedCapacity: coded.count) { plane, count in
        for index in coded.indices { unsafe plane[index] = UInt8(truncatingIfNeeded: coded[index] &>> shift) }
        count = coded.count
      }
    }
  }

  private static func bridged(_ runs: [DenseRun]) -> [DenseRun] {
    var joined: [DenseRun] = []
    for run in runs {
      if let last = joined.last, last.shift == run.shift, run.start - last.end <= bridgedBytes {
        joined[joined.count - 1].count = run.end - last.start
      } else {
        joined.append(run)
      }
    }
    return joined
  }

  /// The part of a run whose words have the shortest differences.
  private static func trimmed(_ run: DenseRun, toWordsOf width: Int, _ plain: [UInt8], _ prefix: [UInt8])
    -> DenseRun?
  {
    let words = run.count / width - 1
    guard words > 0 else { return nil }
    let zeros = unsafe plain[run.start..<run.end].withUnsafeBytes { new in
      unsafe prefix[run.source..<run.source + run.count].withUnsafeBytes { old in
        (0..<width).map { phase in
          stride(from: phase, to: words * width, by: (words / phaseWords | 1) * width).reduce(0) {
            sum, offset in
            unsafe sum
              + (width == 2
                ? UInt16.difference(new, old, at: offset).leadingZeroBitCount
                : UInt32.difference(new, old, at: offset).leadingZeroBitCount)
          }
        }
      }
    }
    let phase = zeros.indices.max { zeros[$0] < zeros[$1] } ?? 0
    return DenseRun(
      start: run.start + phase, source: run.source + phase, count: (run.count - phase) / width * width)
  }

  /// Stretches that are spread evenly over the runs. Each keeps the words of its run whole.
  static func sample(of runs: [DenseRun], _ plain: [UInt8], _ prefix: [UInt8])
    -> (new: [UInt8], old: [UInt8])
  {
    let spacing = max(sample.bytes, runs.byteCount / sample.stretches)
    var (new, old, next) = ([UInt8](), [UInt8](), (spacing - sample.bytes) / 2)
    for run in runs {
      while next < run.count {
        let offset = next / 4 * 4
        let count = min(sample.bytes, run.count - offset) / 4 * 4
        new += plain[run.start + offset..<run.start + offset + count]
        old += prefix[run.source + offset..<run.source + offset + count]
        next += spacing
      }
      next -= run.count
    }
    return (new, old)
  }
}

private typealias NumberWord = FixedWidthInteger & UnsignedInteger & BitwiseCopyable

extension FixedWidthInteger where Self: UnsignedInteger & BitwiseCopyable {
  /// The zigzag code of the new word minus the old one. Both buffers must have a word at the offset.
  @inline(__always)
  fileprivate static func difference(
    _ new: UnsafeRawBufferPointer, _ old: UnsafeRawBufferPointer, at offset: Int
  )
    -> Self
  {
    let difference =
      unsafe Self(littleEndian: new.loadUnaligned(fromByteOffset: offset, as: Self.self))
      &- Self(littleEndian: old.loadUnaligned(fromByteOffset: offset, as: Self.self))
    return difference &<< 1 ^ (0 &- difference &>> (bitWidth - 1))
  }
}
