/// The footprints of recent changes, within a limit on their memory. It evicts the least recently used. For a keyspace without
/// versions, they are also the only record of which roots came before.
package struct FootprintCache: Sendable {
  package struct Step: Sendable {
    package let from: Digest
    package let to: Digest
    package let footprint: PatchFootprint

    package init(from: Digest, to: Digest, footprint: PatchFootprint) {
      (self.from, self.to, self.footprint) = (from, to, footprint)
    }
  }

  private static let maximumBytes: Int = 32 << 20
  private static let maximumEntries: Int = 256

  /// The most recently used is last.
  private var entries: [(keyspace: UInt32, step: Step, bytes: Int)] = []

  package init() {}

  package mutating func insert(_ step: Step, in keyspace: UInt32) {
    guard self.step(from: step.from, to: step.to, in: keyspace) == nil else { return }
    entries.append((keyspace, step, step.footprint.memory))
    while entries.count > Self.maximumEntries || entries.reduce(0, { $0 + $1.bytes }) > Self.maximumBytes {
      entries.removeFirst()
    }
  }

  package mutating func step(from: Digest, to: Digest, in keyspace: UInt32) -> Step? {
    guard
      let index = entries.lastIndex(where: { ($0.keyspace, $0.step.from, $0.step.to) == (keyspace, from, to) }
      )
    else { return nil }
    entries.append(entries.remove(at: index))
    return entries.last?.step
  }

  /// The shortest sequence of steps from each earlier root to `root`, nearest first.
  package func routes(to root: Digest, in keyspace: UInt32) -> [[Step]] {
    var routes: [[Step]] = [[]]
    var reached: Set<Digest> = [root]
    var next = 0
    while next < routes.count, routes[next].count < RootPatchPolicy.chainLength {
      let start = routes[next].first?.from ?? root
      for entry in entries.reversed()
      where entry.keyspace == keyspace && entry.step.to == start && reached.insert(entry.step.from).inserted {
        routes.append([entry.step] + routes[next])
      }
      next += 1
    }
    return Array(routes.dropFirst())
  }

  package mutating func removeKeyspaces(except kept: Set<UInt32>) {
    entries.removeAll { !kept.contains($0.keyspace) }
  }
}
