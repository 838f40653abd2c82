import StreamDiffCore

/// Compresses the data of each frame: against the encoder's first guess of its old content, or else against what a search of
/// the base finds.
///
/// The first guess fails when tensors move between shards, behind a large insertion, and for a new checkpoint beside
/// the old one. A repository's writer searches only a local base.
struct FramePacker {
  struct Input: Sendable {
    let data: [UInt8]
    /// They name the replaced values.
    let steps: [RootPatchPlan.Step]
    let guess: FrameReferences
    let pieces: [ContentLocator.Piece]
    /// The size of the data, and what compression without a base makes of it.
    let progress: RootPatchProgress
    /// The number of frames for which this one stands in an estimate.
    let weight: Int
    /// `nil` unless the data has deflate streams.
    var deflate: DeflateData?
    /// The result of `guess`, if it has been computed in advance.
    var guessed: Packed?
  }

  /// A frame's prefix, which has been read. Any thread can compress data against it.
  struct Attempt: Sendable {
    fileprivate let references: FrameReferences
    fileprivate let prefix: [UInt8]
    /// The parts of the prefix that have deflate streams, if the data has some.
    fileprivate let deflateRuns: [Range<Int>]
    fileprivate let effort: @Sendable () -> PatchEffort
    fileprivate var isSearched: Bool = false

    func pack(_ data: [UInt8], _ deflate: inout DeflateData?, level: Int32) throws -> Packed {
      let start = ContinuousClock.now
      var packed = try compress(data, &deflate, level: level)
      (packed.level, packed.time) = (level, .now - start)
      return packed
    }

    private func compress(_ data: [UInt8], _ deflate: inout DeflateData?, level: Int32) throws -> Packed {
      let effort = effort()
      if effort == .quick, let deflate,
        let frame = try DenseCodec.copyMembers(of: deflate, from: prefix, level: level)
      {
        return packed(frame, misses: DeflateData.Misses())
      }
      func plain(_ level: Int32) throws -> DenseCodec.Frame {
        try RootPatchFrameWriter.pack(data, prefix: prefix, level: level, effort: effort)
      }
      let result = try deflate?.compress(
        prefix: prefix, runs: deflateRuns, isSearched: isSearched, level: level, plain: plain)
      let misses = result?.misses ?? DeflateData.Misses()
      switch try result?.frame ?? .plain(plain(level)) {
      case .plain(let frame): return packed(frame, misses: misses)
      case .deflate(let frame, let changedBytes):
        return Packed(
          references: references, bytes: frame, rest: (changedBytes, min(changedBytes, frame.count)),
          misses: misses)
      }
    }

    private func packed(_ frame: DenseCodec.Frame, misses: DeflateData.Misses) -> Packed {
      var references = references
      var frame = frame
      // Another client may have written a list with wrong lengths.
      if prefix.count == references.bytes { references.dropPieces(unusedBy: &frame) }
      return Packed(
        references: references, bytes: frame.bytes, rest: frame.rest,
        hasLongRuns: frame.kind != .zstd && !frame.isAligned, misses: misses)
    }
  }

  struct Packed: Sendable {
    let references: FrameReferences
    let bytes: [UInt8]
    fileprivate let rest: (plain: Int, packed: Int)
    /// Whether the frame has long runs, as arrays of numbers do.
    fileprivate var hasLongRuns: Bool = false
    fileprivate var isSearched: Bool = false
    let misses: DeflateData.Misses
    fileprivate(set) var level: Int32 = 0
    /// The time of this attempt, and of those that it has beaten.
    fileprivate(set) var time: Duration = .zero

    fileprivate func orSmaller(_ other: Packed?) -> Packed {
      guard let other else { return self }
      var smaller = other.bytes.count < bytes.count ? other : self
      smaller.time = time + other.time
      return smaller
    }
  }

  /// The best frame so far, and perhaps a last attempt. No later frame depends on that attempt, so any thread can make it.
  struct Choice: Sendable {
    fileprivate let best: Packed
    fileprivate var last: Attempt?

    var isFinal: Bool { last == nil }

    func finish(_ input: Input, level: Int32) throws -> Packed {
      var deflate = input.deflate
      return best.orSmaller(try last?.pack(input.data, &deflate, level: level))
    }
  }

  /// The old content that a search has found for a frame.
  private struct Found {
    var references: FrameReferences
    /// Whether nearly all of the data was found.
    let isComplete: Bool
    /// Whether the next frame has probably moved too. An array drifts out of its first guess a little with each frame, whereas
    /// single members of an archive may come from anywhere.
    let hasMoved: Bool
  }

  /// The search must add so much to the first guess before a frame is compressed again.
  private static let leastFoundBytes: Int = 8 << 10

  /// Asked when a compression starts, on any thread. A frame may have waited for a core while the link was measured.
  let level: @Sendable () -> Int32
  private let effort: @Sendable () -> PatchEffort
  private let search: BaseSearch?
  private var budget: SearchBudget?
  private var locator: ContentLocator = ContentLocator()
  private var oldFiles: DeflateFiles = DeflateFiles()
  /// Whether the last frame needed the search. The next one of the same file then starts with it.
  private(set) var isFollowing: Bool = false

  init(
    level: @escaping @Sendable () -> Int32, effort: @escaping @Sendable () -> PatchEffort, search: BaseSearch?
  ) {
    self.effort = effort
    (self.level, self.search, budget) = (level, search, search?.budget)
  }

  mutating func pack(_ input: inout Input, reading base: inout RootPatchContent) throws -> Choice {
    let beginsFile = input.steps.contains { if case .beginFile = $0 { true } else { false } }
    let (follows, start) = (isFollowing && !beginsFile, locator)
    var first = input.guessed
    if follows, let found = try find(input, leastBytes: Self.leastFoundBytes, &base) {
      first = try pack(&input, with: found, &base)
    }
    var best = try first ?? pack(&input, against: input.guess, isSearched: false, &base)
    defer { isFollowing = best.isSearched }
    // Such a frame has found a good part of its data. The rest are changed members, which no search finds as they are.
    if DenseCodec.isQuick(best.bytes) { return Choice(best: best) }
    if let references = try search?.findStreams(missedBy: best, of: input, reading: &base) {
      best = best.orSmaller(try pack(&input, against: references, isSearched: true, &base))
    }
    guard let search, !input.pieces.isEmpty,
      budget?.note(
        rest: best.rest, hasRuns: best.hasLongRuns,
        of: input.progress,
        weight: input.weight) == true, let budget,
      try search.extend(within: budget, reading: &base) || search.hasIndex && !follows
    else { return Choice(best: best) }
    locator = start
    // An attempt with deflate streams costs more, so the search must have found more.
    let share = input.deflate == nil ? best.rest.packed / 8 : min(best.rest.plain / 8, best.rest.packed / 2)
    let least = max(Self.leastFoundBytes, share)
    guard var found = try find(input, leastBytes: least, &base) else { return Choice(best: best) }
    if found.hasMoved {
      best = best.orSmaller(try pack(&input, with: found, &base))
      return Choice(best: best)
    }
    found.references.add(input.guess)
    let last = try attempt(
      input.steps, against: found.references, hasStreams: input.deflate != nil, reading: &base)
    return Choice(best: best, last: last)
  }

  /// - Returns: `nil` if the search finds little that the first guess lacks.
  private mutating func find(_ input: Input, leastBytes: Int, _ base: inout RootPatchContent) throws -> Found?
  {
    var references = input.guess.withoutPieces
    let found = try search?.find(
      input.pieces, in: input.data, with: &locator, for: &references, reading: &base)
    let added = references.bytes(outside: input.guess)
    guard let found, added >= leastBytes else { return nil }
    let size = input.data.count
    let hasMoved = input.deflate == nil || added >= size / 4
    return Found(references: references, isComplete: found >= size - size / 16, hasMoved: hasMoved)
  }

  private mutating func pack(_ input: inout Input, with found: Found, _ base: inout RootPatchContent) throws
    -> Packed?
  {
    var references = found.references
    var packed: Packed?
    if found.isComplete, found.hasMoved {
      packed = try pack(&input, against: references, isSearched: true, &base)
    }
    // If hardly anything is left outside the runs, the first guess has nothing to add.
    if packed?.rest.packed ?? .max > input.data.count / 64 {
      references.add(input.guess)
      packed = try pack(&input, against: references, isSearched: true, &base)
    }
    packed?.isSearched = true
    return packed
  }

  private mutating func pack(
    _ input: inout Input, against references: FrameReferences, isSearched: Bool,
    _ base: inout RootPatchContent
  ) throws -> Packed {
    var next = try attempt(input.steps, against: references, hasStreams: input.deflate != nil, reading: &base)
    next.isSearched = isSearched
    return try next.pack(input.data, &input.deflate, level: level())
  }

  /// - Parameter hasStreams: whether the data has deflate streams.
  mutating func attempt(
    _ steps: [RootPatchPlan.Step], against references: FrameReferences, hasStreams: Bool,
    reading base: inout RootPatchContent
  ) throws -> Attempt {
    var plan = RootPatchPlan()
    (plan.references, plan.steps) = (references.planned, steps)
    let prefix = try base.prefix(of: plan, expectedBytes: references.bytes)
    var runs: [Range<Int>] = []
    if hasStreams, prefix.count == references.bytes {
      runs = try references.runs { key in
        try base.file(key).map { try oldFiles.mayHaveStreams($0, in: base) } ?? false
      }
    }
    return Attempt(references: references, prefix: prefix, deflateRuns: runs, effort: effort)
  }
}

extension FramePacker.Packed {
  init(_ frame: DenseCodec.Frame, references: FrameReferences, level: Int32, time: Duration) {
    self.init(
      references: references, bytes: frame.bytes, rest: frame.rest, misses: DeflateData.Misses(),
      level: level,
      time: time)
  }
}
