/// Estimates how many bytes a member receives that takes what differs instead of log entries: each key once, however often the
/// entries change it.
///
/// It keeps a sample of the keys, by their hashes, and halves it whenever it has grown too large (adaptive sampling; Flajolet,
/// Computing 43, 1990). With 4096 keys the error is about 2 %.
public struct DifferenceEstimate: Hashable, Sendable {
  private static let capacity = 4096
  /// Fingerprints of a leaf's entries, as far as one differing key has to pay for them.
  private static let keyBytes = 200
  /// The comparison itself, and records that are no entries.
  private static let fixedBytes = 64 << 10

  /// Bytes of the last operation on each key of the sample.
  private var sizes: [UInt64: Int] = [:]
  /// One key of 2^level belongs to the sample.
  private var level = 0

  public init() {}

  /// Takes note of a log entry.
  public mutating func add(_ command: Command) {
    if case .draft(let batch) = command {
      // The history keeps replaced values, so a key counts once for each push.
      add(batch, salt: [UInt8](littleEndian: batch.fence.rawValue))
    } else if let batch = command.batch {
      add(batch, salt: [])
    }
  }

  private mutating func add(_ batch: OperationBatch, salt: [UInt8]) {
    let (name, bytes) = (Array(batch.keyspace.description.utf8) + salt, batch.operations.bytes)
    for operation in batch.operations {
      let value = operation.kind == .put ? operation.value.count : 0
      add(Self.hash(name + bytes[operation.key]), bytes: operation.key.count + value)
    }
  }

  mutating func add(_ hash: UInt64, bytes: Int) {
    guard hash.trailingZeroBitCount >= level else { return }
    sizes[hash] = bytes
    while sizes.count > Self.capacity {
      level += 1
      sizes = sizes.filter { $0.key.trailingZeroBitCount >= level }
    }
  }

  private static func hash(_ key: [UInt8]) -> UInt64 {
    var random = SplitMix64(seed: UInt64(CRC32C(key).rawValue))
    return random.next()
  }

  public var bytes: UInt64 {
    UInt64(Self.fixedBytes) + sizes.values.reduce(0) { $0 + UInt64($1 + Self.keyBytes) } << UInt64(level)
  }

  /// Whether the difference is clearly the cheaper way. A copy also needs an agreed root and a replica that opens again.
  /// - Parameter logBytes: the log that the member lacks.
  public func isCheaper(than logBytes: UInt64) -> Bool { 2 * bytes < logBytes }
}
