import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Finds out what `PatchChoice` needs to know for one pull, and gets the patches that it has chosen.
///
/// Partial patches leave out the paths that the receiver excludes, or at which it has something else. Receivers that leave out
/// the same paths share an encoding, and those that leave out none of the changed ones share the whole patch.
struct PatchSearch {
  struct Found: Sendable {
    var patches: [RootPatch]
    var isPartial: Bool = false
    /// Whether the patches leave out files that the receiver needs.
    var leavesRest: Bool = false
  }

  let keeper: RootPatchKeeper
  let content: ReplicaContent
  let keyspace: KeyspaceRecord
  let request: PullRequest
  let exclusions: Exclusions
  let transport: ServerSyncTransport
  let pool: ReadPool
  /// Whether this member has confirmed that it is up to date, as saved steps require.
  let isCurrent: Bool
  /// `nil` if the pull has had a slot from its start.
  let light: LightRead?
  var waiter: PatchWaiter
  /// The saved steps that were looked up, by the forgotten root at which each starts.
  var saved: [Digest: RootPatch] = [:]

  private var versioned: StateView? {
    content.publishedView.flatMap { $0.isVersioned(keyspace.name) ? $0 : nil }
  }

  /// - Parameters:
  ///   - root: the receiver's.
  ///   - isFiltered: whether the content has paths that the receiver excludes.
  /// - Throws: `Fallback`, or a failure of the call.
  mutating func run(from root: Digest, isFiltered: Bool) async throws -> Found {
    var situation = PatchChoice.Situation(
      request, of: keyspace.kind, from: root, to: content.tree.position, at: .server)
    situation.isFiltered = isFiltered
    var steps: [Digest: [FootprintCache.Step]] = [:]
    while true {
      switch PatchChoice.next(in: situation) {
      case .whole:
        do { return Found(patches: try await chain(from: root, omitting: [])) } catch Fallback.unknownBase {
          situation.lacksWholePatches = true
        }
      case .partial(let start):
        guard let way = situation.way(from: start), let steps = steps[start] else {
          preconditionFailure("the chosen way was not looked up")
        }
        return try await partialPatches(along: steps, way)
      case .compare(let fallback): throw fallback
      case .listRoots: situation.earlierRoots = try await earlierRoots()
      case .lookUp(let roots):
        for start in roots {
          steps[start] = try await self.steps(from: start)
          let paths = steps.values.joined().reduce(0) { $0 + $1.footprint.entries.count }
          if paths > PullCost.lightPaths { try light?.requireShortSlot() }
          situation.record(steps[start].map(way), from: start)
        }
      case .ask(let question):
        let held = try await PatchQuestion.held(among: question.files, ask: transport.ask)
        situation.record(held: held, for: question)
      }
    }
  }

  /// Whether the whole patch from this root is known not to pay.
  func hasEncoderGivenUp(from root: Digest) -> Bool {
    let key = RootPatchCache.Key(keyspace: keyspace.id, from: root, to: content.tree.root)
    return keeper.state.withLock { $0.cache.knows(key) && $0.cache.chain(key, atMost: 1) == nil }
  }

  private mutating func partialPatches(along steps: [FootprintCache.Step], _ way: PatchChoice.Way)
    async throws
    -> Found
  {
    let lacking = way.lacking ?? []
    var patches: [RootPatch] = []
    for step in steps {
      let (shared, own) = step.footprint.omissions(
        excluding: { exclusions.contains($0) }, lacking: lacking)
      if step.footprint.entries.allSatisfy({ own.contains($0.path) }) { continue }
      guard shared.isEmpty || saved[step.from] == nil || step.to == content.tree.root else {
        throw Fallback.lackingFiles
      }
      if !shared.isEmpty, !way.wanted.hasBase(omitting: lacking) {
        guard lacking.isEmpty else { throw Fallback.otherFiles }
        // A patch that saves few bytes is still better than the wait for a slot.
        if light?.takeShortSlot() ?? true { throw Fallback.smallGain }
      }
      let common = try await chain(of: step, omitting: shared)
      // A patch that cannot be read fails in the usual way when it is sent.
      let isUsable = try await pool.run {
        common.allSatisfy { (try? $0.refers(toAnyOf: own.subtracting(shared))) != true }
      }
      patches += isUsable ? common : try await chain(of: step, omitting: own)
    }
    guard !patches.isEmpty else { throw Fallback.otherFiles }
    guard RootPatchPolicy(patchBytes: .max).pays(patches) else { throw Fallback.smallGain }
    return Found(patches: patches, isPartial: true, leavesRest: !request.isIntact)
  }

  private mutating func chain(from root: Digest, omitting omitted: Set<[UInt8]>) async throws -> [RootPatch] {
    if omitted.isEmpty, let rough = keeper.roughPatch(from: root, to: content.tree.root, in: keyspace) {
      return [rough]
    }
    var waiter = waiter
    defer { self.waiter = waiter }
    let judge: RootPatchKeeper.Judge = { try await waiter.judge($0, steps: $1) }
    guard isCurrent, omitted.isEmpty else {
      return try await keeper.chain(from: root, to: content, omitting: omitted, on: pool, judge)
    }
    return try await keeper.chainWithSavedSteps(from: root, to: content, on: pool, judge)
  }

  private mutating func chain(of step: FootprintCache.Step, omitting omitted: Set<[UInt8]>) async throws
    -> [RootPatch]
  {
    if let patch = saved[step.from], patch.header.to.root == step.to {
      if omitted.isEmpty { return [patch] }
      guard step.to == content.tree.root else { throw Fallback.lackingFiles }
    }
    guard versioned == nil else { return try await chain(from: step.from, omitting: omitted) }
    var waiter = waiter
    defer { self.waiter = waiter }
    let key = RootPatchCache.Key(keyspace: keyspace.id, from: step.from, to: step.to, omitting: omitted)
    return try await keeper.chain(ofPushes: key, omitting: omitted, atMost: 1) {
      try await waiter.judge($0, steps: $1)
    }
  }

  // MARK: Earlier roots

  /// The roots from which there may be patches, nearest first.
  private mutating func earlierRoots() async throws -> [Digest] {
    let (root, name) = (content.tree.root, keyspace.name)
    guard let versioned else {
      var waiter = waiter
      defer { self.waiter = waiter }
      keeper.hurry(keyspace: keyspace.id)
      try await keeper.waitForFootprints(in: keyspace.id) { try await waiter.judge($0, steps: $1) }
      return pushRoutes.map { $0[0].from }
    }
    let roots = try await pool.run { try versioned.versions(of: name) ?? [] }.map(\.position.root)
    let own = roots.lastIndex(of: root) ?? roots.count
    var seen: Set<Digest> = [root]
    let nearest = roots.indices.sorted { (abs($0 - own), $0) < (abs($1 - own), $1) }.map { roots[$0] }
    // Saved steps may start at the last pull's version, even if that is forgotten.
    return (nearest + [request.lastRoot].compactMap(\.self)).filter { seen.insert($0).inserted }
  }

  private var pushRoutes: [[FootprintCache.Step]] {
    keeper.state.withLock { $0.footprints.routes(to: content.tree.root, in: keyspace.id) }
  }

  private mutating func steps(from root: Digest) async throws -> [FootprintCache.Step]? {
    try await waiter.keepAlive()
    guard versioned != nil else { return pushRoutes.first { $0[0].from == root } }
    if let step = try await step(fromVersion: root) { return [step] }
    return isCurrent ? try await savedSteps(from: root) : nil
  }

  private mutating func savedSteps(from root: Digest) async throws -> [FootprintCache.Step]? {
    var waiter = waiter
    defer { self.waiter = waiter }
    let links = try await keeper.savedSteps(from: root, to: content, on: pool) {
      try await waiter.judge($0, steps: $1)
    }
    var steps: [FootprintCache.Step] = []
    for link in links {
      guard let footprint = link.footprint else { return nil }
      saved[link.patch.header.from] = link.patch
      steps.append(
        FootprintCache.Step(from: link.patch.header.from, to: link.patch.header.to.root, footprint: footprint)
      )
    }
    guard let reached = steps.last?.to else { return nil }
    return reached == content.tree.root ? steps : try await step(fromVersion: reached).map { steps + [$0] }
  }

  private func way(of steps: [FootprintCache.Step]) -> PatchChoice.Way {
    let footprint = steps.count == 1 ? steps[0].footprint : PatchFootprint(chaining: steps.map(\.footprint))
    var way = PatchChoice.Way(steps: steps.count)
    way.wanted = footprint.removing { exclusions.contains($0) }
    return way
  }

  private func step(fromVersion root: Digest) async throws -> FootprintCache.Step? {
    let to = content.tree.root
    if let known = keeper.state.withLock({ $0.footprints.step(from: root, to: to, in: keyspace.id) }) {
      return known
    }
    return try await pool.run { [keeper, content, versioned, name = keyspace.name] in
      guard let view = try versioned?.pinned(to: root, of: name),
        let footprint = try keeper.footprint(from: ReplicaContent(view, keyspace: name), to: content)
      else { return nil }
      return FootprintCache.Step(from: root, to: to, footprint: footprint)
    }
  }
}
