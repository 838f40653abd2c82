import DequeModule

/// Decides which transfers of a server run, and in which order the others start.
///
/// The oldest waiting transfer gets the next free slot. Pulls may take long, so they leave an eighth of the slots to pushes,
/// comparisons and repairs, whose clients cannot wait as long.
package struct TransferQueue: Sendable {
  package enum Kind: Sendable { case pull, other }

  /// Transfers that may run at once.
  package let limit: Int
  /// Pulls that may run at once.
  package let pullLimit: Int
  package private(set) var running: [UInt64: Kind] = [:]
  package private(set) var waiting: [UInt64: Kind] = [:]
  private var runningPulls = 0
  /// In order of arrival. A transfer that has left is removed when it reaches the front, or by `compact`.
  private var pulls = Deque<UInt64>()
  private var others = Deque<UInt64>()

  package init(limit: Int) {
    precondition(limit > 0, "a limit of \(limit) transfers")
    self.limit = limit
    pullLimit = max(1, limit - max(1, limit / 8))
  }

  /// - Parameter id: greater than every earlier one.
  /// - Returns: whether the transfer runs now.
  package mutating func add(_ id: UInt64, _ kind: Kind) -> Bool {
    waiting[id] = kind
    if kind == .pull { pulls.append(id) } else { others.append(id) }
    return startNext() != nil
  }

  /// Removes a transfer that runs or waits.
  /// - Returns: the transfer that starts in its place.
  package mutating func remove(_ id: UInt64) -> UInt64? {
    if waiting.removeValue(forKey: id) != nil { compact() }
    if running.removeValue(forKey: id) == .pull { runningPulls -= 1 }
    return startNext()
  }

  /// The running transfers whose end would let a waiting one start.
  package var blocking: [UInt64] {
    guard !waiting.isEmpty else { return [] }
    let isAnySlotUseful = !others.isEmpty || runningPulls < pullLimit
    return running.filter { isAnySlotUseful || $0.value == .pull }.map(\.key)
  }

  private mutating func startNext() -> UInt64? {
    guard running.count < limit else { return nil }
    let pull = runningPulls < pullLimit ? pulls.first : nil
    guard let id = [pull, others.first].compactMap(\.self).min() else { return nil }
    if id == pull { runningPulls += 1 }
    running[id] = waiting.removeValue(forKey: id)
    compact()
    return id
  }

  private mutating func compact() {
    let count = waiting.count
    if pulls.count + others.count > 2 * count + limit {
      pulls = Deque(pulls.filter { waiting[$0] != nil })
      others = Deque(others.filter { waiting[$0] != nil })
    }
    while let id = pulls.first, waiting[id] == nil { pulls.removeFirst() }
    while let id = others.first, waiting[id] == nil { others.removeFirst() }
  }
}
