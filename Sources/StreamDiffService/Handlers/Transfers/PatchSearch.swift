import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Finds the patches for one pull.
///
/// A receiver whose root is known gets whole patches. Any other directory gets the patches from the earlier content that it
/// resembles most, without the paths that it excludes or at which it has something else. Receivers that leave out the same
/// paths share an encoding, and those that leave out none of the changed ones share the whole patch.
struct PatchSearch {
  struct Found: Sendable {
    var patches: [RootPatch]
    var isPartial: Bool = false
    /// Whether the patches leave out files that the receiver needs.
    var leavesRest: Bool = false
  }

  /// A way from an earlier root to the content.
  private struct Route {
    let steps: [FootprintCache.Step]
    /// Without the excluded paths.
    let wanted: PatchFootprint
    /// The wanted paths at which the receiver has something else.
    var lacking: Set<[UInt8]> = []

    var usableBytes: Int { wanted.oldBytes(omitting: lacking) }
  }

  /// The earlier roots that are tried for a receiver without a usable record of its last pull.
  private static let maximumCandidates: Int = 8
  /// The largest changed files of each, by which the best one is chosen.
  private static let sampledFiles: Int = 128

  let keeper: RootPatchKeeper
  let content: ReplicaContent
  let keyspace: KeyspaceRecord
  let request: PullRequest
  let exclusions: Exclusions
  let transport: ServerSyncTransport
  let pool: ReadPool
  var waiter: PatchWaiter

  private var versioned: StateView? {
    content.publishedView.flatMap { $0.isVersioned(keyspace.name) ? $0 : nil }
  }

  /// - Parameters:
  ///   - root: the receiver's.
  ///   - isFiltered: whether the content has paths that the receiver excludes.
  /// - Throws: `Fallback`, or a failure of the call.
  mutating func run(from root: Digest, isFiltered: Bool) async throws -> Found {
    let mayBePartial = request.takesPartialPatches && keyspace.kind == .directory
    if !isFiltered {
      do { return Found(patches: try await chain(from: root, omitting: [])) } catch Fallback.unknownBase
        where mayBePartial
      {}
    }
    guard mayBePartial else { throw keyspace.kind == .plain ? Fallback.excludedKeys : .olderPeer }
    guard content.tree.bytes >= PatchFootprint.leastBytes, let route = try await chooseRoute() else {
      throw Fallback.unknownBase
    }
    var patches: [RootPatch] = []
    for step in route.steps {
      let (shared, own) = step.footprint.omissions(
        excluding: { exclusions.contains($0) }, lacking: route.lacking)
      if step.footprint.entries.allSatisfy({ own.contains($0.path) }) { continue }
      guard shared.isEmpty || route.wanted.hasBase(omitting: route.lacking) else {
        throw route.lacking.isEmpty ? Fallback.smallGain : .otherFiles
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
    var waiter = waiter
    defer { self.waiter = waiter }
    return try await keeper.chain(from: root, to: content, request.abilities, omitting: omitted, on: pool) {
      try await waiter.judge($0, steps: $1)
    }
  }

  private mutating func chain(of step: FootprintCache.Step, omitting omitted: Set<[UInt8]>) async throws
    -> [RootPatch]
  {
    guard versioned == nil else { return try await chain(from: step.from, omitting: omitted) }
    var waiter = waiter
    defer { self.waiter = waiter }
    let key = RootPatchCache.Key(
      keyspace: keyspace.id, from: step.from, to: step.to, abilities: request.abilities, omitting: omitted)
    return try await keeper.chain(ofPushes: key, omitting: omitted, atMost: 1) {
      try await waiter.judge($0, steps: $1)
    }
  }

  // MARK: Choosing the base

  private mutating func chooseRoute() async throws -> Route? {
    guard request.isIntact || request.answersQuestions else { return nil }
    let roots = try await earlierRoots()
    var best: Route?
    if let last = request.lastRoot, roots.contains(last), let route = try await route(from: last) {
      if request.isIntact { return route }
      best = try await questioning(route)
    }
    guard request.answersQuestions,
      best.map({ 2 * $0.usableBytes < $0.wanted.oldBytes(omitting: []) }) ?? true
    else {
      return best
    }
    var others: [Route] = []
    for root in roots.filter({ $0 != request.lastRoot }).prefix(Self.maximumCandidates) {
      // A chain may hold content that was deleted since. Only a receiver that knows its first root gets it.
      if let route = try await route(from: root), route.steps.count == 1 { others.append(route) }
    }
    let samples = others.map { route in
      route.wanted.entries.filter { $0.oldBytes >= PatchFootprint.leastBytes }.sorted {
        $0.oldBytes > $1.oldBytes
      }
      .prefix(Self.sampledFiles)
    }
    let asked = Set(samples.joined()).sorted { KeyOrder.precedes($0.path, $1.path) }
    let held = asked.isEmpty ? [] : try await PatchQuestion.held(among: asked, ask: transport.ask)
    let scores = samples.map { $0.reduce(0) { $0 + (held.contains($1) ? $1.oldBytes : 0) } }
    guard let top = scores.max(), let index = scores.firstIndex(of: top),
      top > best?.usableBytes ?? 0 || asked.isEmpty && request.lastRoot == nil
    else { return best }
    return try await questioning(others[index])
  }

  private func questioning(_ route: Route) async throws -> Route {
    var route = route
    let files = route.wanted.entries + route.wanted.unchanged
    route.lacking = route.wanted.omissions(
      unlessHeld: try await PatchQuestion.held(among: files, ask: transport.ask))
    return route
  }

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
    return roots.indices.sorted { (abs($0 - own), $0) < (abs($1 - own), $1) }.map { roots[$0] }
      .filter { seen.insert($0).inserted }
  }

  private var pushRoutes: [[FootprintCache.Step]] {
    keeper.state.withLock { $0.footprints.routes(to: content.tree.root, in: keyspace.id) }
  }

  private mutating func route(from root: Digest) async throws -> Route? {
    try await waiter.keepAlive()
    let steps =
      try await versioned == nil
      ? pushRoutes.first { $0[0].from == root } : step(fromVersion: root).map { [$0] }
    guard let steps else { return nil }
    let footprint = steps.count == 1 ? steps[0].footprint : PatchFootprint(chaining: steps.map(\.footprint))
    return Route(steps: steps, wanted: footprint.removing { exclusions.contains($0) })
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
