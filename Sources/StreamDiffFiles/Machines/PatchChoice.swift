package import StreamDiffCore

/// What the source of a pull sends: whole patches, partial ones, or a comparison. Servers and repositories both call `next`.
/// Until it has decided, it names something that the source must find out and add to the `Situation`.
package enum PatchChoice: Equatable, Sendable {
  /// Send the patches that start at the receiver's root. If there turn out to be none, set `lacksWholePatches`.
  case whole
  /// Send the patches from an earlier root, without the paths that the receiver excludes or lacks.
  case partial(from: Digest)
  case compare(Fallback)
  /// Set `earlierRoots`.
  case listRoots
  /// Record the way from each of these roots, or that there is none.
  case lookUp([Digest])
  /// Ask the receiver which of these files it has, and record its answer.
  case ask(Question)

  package struct Question: Equatable, Sendable {
    package let files: [PatchFootprint.Entry]
    /// The way that needs the files; `nil` for the samples of several ways.
    fileprivate let root: Digest?
  }

  package enum Source: Equatable, Sendable {
    /// It encodes patches on demand, and can leave out any file.
    case server
    /// Its patches are stored. A reader that may trust them checks their paths itself.
    case repository(isTrusted: Bool)
  }

  /// The patches in a row from an earlier root to the wanted one.
  package struct Way: Sendable {
    package let steps: Int
    /// The size of stored patches.
    package var bytes: Int = 0
    /// What a server's patches change, without the excluded paths.
    package var wanted: PatchFootprint = PatchFootprint([])
    /// The wanted paths at which the receiver has something else; `nil` until it has been asked.
    package fileprivate(set) var lacking: Set<[UInt8]>?

    package init(steps: Int) { self.steps = steps }

    fileprivate var usableBytes: Int { wanted.oldBytes(omitting: lacking ?? []) }
  }

  /// One pull, and what its source has found out so far.
  package struct Situation: Sendable {
    let source: Source
    let request: PullRequest
    let kind: KeyspaceKind
    /// The receiver's root.
    let root: Digest
    /// The entire keyspace.
    let target: KeyspacePosition
    /// Whether the receiver leaves out some of the keyspace. A repository assumes so of any receiver with exclusions.
    package var isFiltered: Bool = false
    package var selectsPaths: Bool = false
    package var lacksWholePatches: Bool = false
    /// The roots from which there may be patches, the nearest first.
    package var earlierRoots: [Digest]?
    fileprivate var ways: [Digest: Way?] = [:]
    fileprivate var heldSamples: Set<PatchFootprint.Entry>?

    package init(
      _ request: PullRequest, of kind: KeyspaceKind, from root: Digest, to target: KeyspacePosition,
      at source: Source
    ) {
      self.request = request
      self.kind = kind
      self.root = root
      self.target = target
      self.source = source
    }

    package func way(from root: Digest) -> Way? { ways[root] ?? nil }

    package mutating func record(_ way: Way?, from root: Digest) { ways[root] = .some(way) }

    package mutating func record(held: Set<PatchFootprint.Entry>, for question: Question) {
      guard let root = question.root, var way = way(from: root) else { return heldSamples = held }
      way.lacking = way.wanted.omissions(unlessHeld: held)
      record(way, from: root)
    }

    fileprivate var mayBePartial: Bool {
      request.takesPartialPatches && kind == .directory && source != .repository(isTrusted: false)
    }
  }

  /// The earlier roots that a server tries for a receiver without a usable record of its last pull.
  private static let maximumCandidates: Int = 8
  /// The largest changed files of each, by which the server chooses the best one.
  private static let sampledFiles: Int = 128
  /// A repository's guess may cost this fraction of the keyspace.
  private static let cheapFraction: Int = 50

  package static func next(in situation: Situation) -> PatchChoice {
    if !situation.lacksWholePatches, let choice = fromOwnRoot(situation) { return choice }
    guard situation.mayBePartial else {
      guard situation.source == .server, situation.isFiltered else { return .compare(.unknownBase) }
      return .compare(situation.kind == .plain ? .excludedKeys : .unsupported)
    }
    let isRecognizable = situation.request.isIntact || situation.request.answersQuestions
    let isTooSmall = situation.source == .server && situation.target.bytes < PatchFootprint.leastBytes
    guard isRecognizable, !isTooSmall else { return .compare(.unknownBase) }
    guard let roots = situation.earlierRoots else { return .listRoots }
    return situation.source == .server ? search(roots, situation) : guess(roots, situation)
  }

  private static func fromOwnRoot(_ situation: Situation) -> PatchChoice? {
    guard situation.isFiltered else { return .whole }
    // A server knows which paths to leave out only from the way that it has chosen.
    guard situation.source != .server else { return nil }
    if situation.mayBePartial { return .partial(from: situation.root) }
    return situation.selectsPaths ? nil : .whole
  }

  /// A repository cannot ask its reader. It offers the patches that follow the last pull, or else the newest one.
  private static func guess(_ roots: [Digest], _ situation: Situation) -> PatchChoice {
    let last = situation.request.lastRoot
    let wasUpToDate = last == situation.target.root
    guard let root = wasUpToDate ? roots.first : last ?? roots.first else { return .compare(.unknownBase) }
    guard let known = situation.ways[root] else { return .lookUp([root]) }
    guard let way = known else { return .compare(.unknownBase) }
    guard wasUpToDate else { return .partial(from: root) }
    // Such a destination has more likely been edited than put back, so the try must cost little.
    let isCheap = way.bytes <= situation.target.bytes / cheapFraction
    return isCheap && !situation.request.isIntact ? .partial(from: root) : .compare(.unknownBase)
  }

  /// A server starts at the root of the last pull, unless the receiver lacks most of what that way needs.
  private static func search(_ roots: [Digest], _ situation: Situation) -> PatchChoice {
    let request = situation.request
    var best: (choice: PatchChoice, usableBytes: Int) = (.compare(.unknownBase), 0)
    if let last = request.lastRoot, roots.contains(last) {
      guard let known = situation.ways[last] else { return .lookUp([last]) }
      if let way = known {
        if request.isIntact { return .partial(from: last) }
        guard way.lacking != nil else { return question(about: way, from: last) }
        best = (.partial(from: last), way.usableBytes)
        if 2 * way.usableBytes >= way.wanted.oldBytes(omitting: []) { return best.choice }
      }
    }
    guard request.answersQuestions else { return best.choice }
    let candidates = roots.filter { $0 != request.lastRoot }.prefix(maximumCandidates)
    let unknown = candidates.filter { !situation.ways.keys.contains($0) }
    guard unknown.isEmpty else { return .lookUp(unknown) }
    // A chain may hold content that was deleted since. Only a receiver that knows its first root gets it.
    let others = candidates.compactMap { root in
      situation.way(from: root).flatMap { $0.steps == 1 ? (root: root, way: $0) : nil }
    }
    let samples = others.map { sample(of: $0.way) }
    let asked = Set(samples.joined()).inKeyOrder(by: \.path)
    guard let held = asked.isEmpty ? [] : situation.heldSamples else {
      return .ask(Question(files: asked, root: nil))
    }
    let scores = samples.map { $0.filter(held.contains).reduce(0) { $0 + $1.oldBytes } }
    let hasNoEvidence = asked.isEmpty && request.lastRoot == nil
    guard let top = scores.max(), let index = scores.firstIndex(of: top),
      top > best.usableBytes || hasNoEvidence
    else { return best.choice }
    let (root, way) = others[index]
    return way.lacking == nil ? question(about: way, from: root) : .partial(from: root)
  }

  private static func sample(of way: Way) -> ArraySlice<PatchFootprint.Entry> {
    let large = way.wanted.entries.filter { $0.oldBytes >= PatchFootprint.leastBytes }
    return large.sorted { $0.oldBytes > $1.oldBytes }.prefix(sampledFiles)
  }

  private static func question(about way: Way, from root: Digest) -> PatchChoice {
    .ask(Question(files: way.wanted.entries + way.wanted.unchanged, root: root))
  }
}
