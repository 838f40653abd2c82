import StreamDiffCore

/// Compresses the data of each frame: against the encoder's first guess of its old content, or else against what a search of
/// the base finds.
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
    /// `nil` unless the data has deflate streams, and the receiver takes deflate frames.
    let deflate: DeflateFrame.Content?
    /// The result of `guess`, if it has been computed in advance.
    var guessed: Packed?
  }

  /// A frame's prefix, which has been read. Any thread can compress data against it.
  struct Attempt: Sendable {
    fileprivate let references: FrameReferences
    fileprivate let prefix: [UInt8]
    fileprivate let abilities: PatchAbilities
    /// The parts of the prefix that have deflate streams, if the data has some.
    fileprivate let deflateRuns: [Range<Int>]

    func pack(_ data: [UInt8], _ deflate: DeflateFrame.Content?, level: Int32) throws(CodecError) -> Packed {
      guard let deflate else { return try pack(data, level: level) }
      let trialLevel = deflate.trialLevel(for: level)
      let plain = try pack(data, level: trialLevel)
      let (frame, missed) =
        deflate.mayImprove(on: plain.bytes.count)
        ? try DeflateFrame.compress(deflate, prefix: prefix, runs: deflateRuns, level: level) : (nil, [])
      guard let frame, DeflateFrame.isClearlySmaller(frame.count, than: plain.bytes.count) else {
        var packed = trialLevel == level ? plain : try pack(data, level: level)
        packed.missed = missed
        return packed
      }
      return Packed(
        references: references,
        needs: references.hasLongList ? [.deflateFrames, .longLists] : .deflateFrames,
        bytes: frame, rest: (plain.rest.plain, min(plain.rest.packed, frame.count)), missed: missed)
    }

    private func pack(_ data: [UInt8], level: Int32) throws(CodecError) -> Packed {
      var references = references
      var frame = try RootPatchFrameWriter.pack(data, prefix: prefix, level: level, abilities: abilities)
      // Another client may have written a list with wrong lengths.
      if prefix.count == references.bytes { references.dropPieces(unusedBy: &frame) }
      return Packed(
        references: references, needs: frame.needs.union(references.hasLongList ? .longLists : []),
        bytes: frame.bytes, rest: frame.rest)
    }
  }

  struct Packed: Sendable {
    let references: FrameReferences
    let needs: PatchAbilities
    let bytes: [UInt8]
    fileprivate let rest: (plain: Int, packed: Int)
    fileprivate var isSearched: Bool = false
    /// The fingerprints of the data's deflate blocks that the prefix lacks.
    fileprivate(set) var missed: [UInt64] = []
  }

  /// The search must add so much to the first guess before a frame is compressed again.
  private static let leastFoundBytes: Int = 8 << 10

  /// Asked when a compression starts, on any thread. A frame may have waited for a core while the link was measured.
  let level: @Sendable () -> Int32
  private let abilities: PatchAbilities
  private let search: BaseSearch?
  private var budget: SearchBudget?
  private var locator: ContentLocator = ContentLocator()
  private var oldFiles: DeflateFiles = DeflateFiles()
  /// Whether the last frame needed the search. The next one of the same file then starts with it.
  private(set) var isFollowing: Bool = false

  init(level: @escaping @Sendable () -> Int32, abilities: PatchAbilities, search: BaseSearch?) {
    (self.level, self.abilities, self.search, budget) = (level, abilities, search, search?.budget)
  }

  mutating func pack(_ input: Input, reading base: inout RootPatchContent) throws -> Packed {
    let beginsFile = input.steps.contains { if case .beginFile = $0 { true } else { false } }
    let (follows, start) = (isFollowing && !beginsFile, locator)
    let followed = follows ? try packSearched(input, leastFound: Self.leastFoundBytes, &base) : nil
    var best = try followed ?? input.guessed ?? pack(input, against: input.guess, &base)
    if let references = try search?.findStreams(missedBy: best, of: input, reading: &base) {
      let other = try pack(input, against: references, &base)
      if other.bytes.count < best.bytes.count { best = other }
    }
    if let search, !input.pieces.isEmpty,
      budget?.note(
        rest: best.rest, hasRuns: !best.needs.isDisjoint(with: [.denseFrames, .wordFrames]),
        of: input.progress,
        weight: input.weight) == true, let budget,
      try search.extend(within: budget, reading: &base) || search.hasIndex && !follows
    {
      locator = start
      let least = max(Self.leastFoundBytes, best.rest.packed / 8)
      if let other = try packSearched(input, leastFound: least, &base), other.bytes.count < best.bytes.count {
        best = other
      }
    }
    isFollowing = best.isSearched
    return best
  }

  /// - Returns: `nil` if the search finds little that the first guess lacks.
  private mutating func packSearched(_ input: Input, leastFound: Int, _ base: inout RootPatchContent) throws
    -> Packed?
  {
    var references = input.guess.withoutPieces
    guard
      let found = try search?.find(
        input.pieces, in: input.data, with: &locator, for: &references, reading: &base),
      references.bytes(outside: input.guess) >= leastFound
    else { return nil }
    let size = input.data.count
    var packed = found >= size - size / 16 ? try pack(input, against: references, &base) : nil
    // If hardly anything is left outside the runs, the first guess has nothing to add.
    if packed?.rest.packed ?? .max > size / 64 {
      references.add(input.guess)
      packed = try pack(input, against: references, &base)
    }
    packed?.isSearched = true
    return packed
  }

  private mutating func pack(
    _ input: Input, against references: FrameReferences, _ base: inout RootPatchContent
  )
    throws
    -> Packed
  {
    try attempt(input.steps, against: references, hasStreams: input.deflate != nil, reading: &base)
      .pack(input.data, input.deflate, level: level())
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
        try base.file(key).map { try oldFiles.hasStreams($0, in: base) } ?? false
      }
    }
    return Attempt(references: references, prefix: prefix, abilities: abilities, deflateRuns: runs)
  }
}
