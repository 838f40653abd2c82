import StreamDiffCore

/// One pass over the patches that a replica keeps. It drops those that are damaged, which needs no repair: a receiver then gets
/// a new encoding, or compares.
///
/// A patch is also checked when it is sent: a file that this process has written by a CRC32C for each 8 KiB, and any
/// other patch as a whole before its first byte. `verify --deep` lists a damaged patch only once, because it is gone
/// afterwards.
struct PatchScrub: Sendable {
  static let wrongChecksum: String = "its checksum is wrong"
  /// Bytes read at once: some milliseconds of a disk.
  private static let partBytes: Int = 1 << 20

  /// One sentence for each patch that this pass has dropped.
  private(set) var damages: [String] = []
  /// The last one is being read.
  private var waiting: [RootPatch]
  private var offset: Int = 0
  private var checksum: CRC32C = .empty

  init(of keeper: RootPatchKeeper) {
    waiting = keeper.state.withLock { $0.cache.patches } + keeper.steps.patches
  }

  var isComplete: Bool { waiting.isEmpty }

  /// Reads the next part. Blocks.
  mutating func read(_ keeper: RootPatchKeeper) {
    guard let patch = waiting.last else { return }
    guard let file = patch.file else { return next(isDamaged: !keeper.checkInMemory(patch)) }
    let part = offset..<min(patch.byteCount, offset + Self.partBytes)
    do { checksum = checksum.extended(over: try file.inspect(part)) } catch {
      // Any other error means that the patch was evicted or withdrawn meanwhile.
      return next(isDamaged: error is PatchFiles.Damage)
    }
    offset = part.upperBound
    guard offset == patch.byteCount else { return }
    if checksum != patch.checksum { file.discard(because: Self.wrongChecksum) }
    next(isDamaged: checksum != patch.checksum)
  }

  private mutating func next(isDamaged: Bool) {
    let patch = waiting.removeLast()
    (offset, checksum) = (0, .empty)
    guard isDamaged else { return }
    damages.append(
      "a stored patch to root \(patch.header.to.root) was damaged, and the server has dropped it: no data is lost"
    )
  }
}

/// Starts a `PatchScrub` in each period, and spreads its reads.
struct PatchScrubSchedule {
  private static let longestPause: Duration = .milliseconds(50)
  /// How long nothing is read after a start, which has other things to do.
  private static let initialPause: Duration = .seconds(60)

  /// When to call `step` again.
  private(set) var due: ContinuousClock.Instant
  private let period: Duration
  private var running: (pass: PatchScrub, start: ContinuousClock.Instant)?

  init(period: Duration) {
    self.period = period
    due = .now + min(Self.initialPause, period)
  }

  /// Reads one part if that is due. Blocks.
  mutating func step(_ keeper: RootPatchKeeper) {
    guard .now >= due else { return }
    var (pass, start) = running.take() ?? (PatchScrub(of: keeper), .now)
    pass.read(keeper)
    if pass.isComplete {
      due = start + period
    } else {
      running = (pass, start)
      due = .now + min(Self.longestPause, period / 1000)
    }
  }
}
