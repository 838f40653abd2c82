import StreamDiffCore

/// Orders the records of a round so that renamed content has a name in the keyspace after every log entry.
///
/// A record is replaced or deleted only after the new name of its content is written. A directory is written before its
/// entries and deleted after them, and a name is freed before an entry of another kind takes it. Operations that wait for
/// each other, as in a swap, form a cycle and are applied atomically. In a cycle that is too large for that, a file gets a
/// copy under a `SpareName`.
struct RenameOrder {
  enum Step: Equatable {
    case send([PlannedOperation])
    case sendAtomically([PlannedOperation])
    /// Writes a copy of the source's file at this path. The caller deletes the copy after the last step.
    case copy([UInt8])
  }

  private(set) var steps: [Step] = []
  private let records: [PlannedOperation]
  /// For each record, the records that must precede it because of the tree's structure. These form no cycle.
  private var structure: [[Int]]
  /// For each record, the records that give its old content a new name.
  private var newNames: [[Int]]
  /// Deletions of files whose name a directory takes.
  private var filesInTheWay: Set<Int> = []

  /// - Parameters:
  ///   - records: operations on records, deletions first.
  ///   - isAtomic: whether the receiver can apply these operations atomically.
  init(_ records: [PlannedOperation], links: [Renames.Link], isAtomic: ([PlannedOperation]) -> Bool) {
    self.records = records
    structure = Array(repeating: [], count: records.count)
    newNames = structure
    addDependencies(links)
    var run: [PlannedOperation] = []
    for component in components() {
      let operations = component.map { records[$0] }
      guard component.count > 1 else {
        run += operations
        continue
      }
      if !run.isEmpty { steps.append(.send(exchange(&run, with: []))) }
      steps += isAtomic(operations) ? [.sendAtomically(operations)] : stepsWithCopies(for: component)
    }
    if !run.isEmpty { steps.append(.send(run)) }
  }

  private func path(_ record: Int) -> [UInt8] { Array(records[record].key.dropLast()) }

  private mutating func addDependencies(_ links: [Renames.Link]) {
    var numbers = [[UInt8]: Int](minimumCapacity: records.count)
    for record in records.indices { numbers[path(record)] = record }
    for (path, record) in numbers where !path.isEmpty {
      let isDeletion = records[record].change == .delete
      if let parent = numbers[BytePath(path).parent],
        (records[parent].change == .delete) == isDeletion
      {
        if isDeletion { structure[parent].append(record) } else { structure[record].append(parent) }
      }
      let isDirectory = DirectoryKey.isDirectory(path)
      let namesake = isDirectory ? Array(path.dropLast()) : path + [UInt8(ascii: "/")]
      if !isDeletion, let other = numbers[namesake], records[other].change == .delete {
        structure[record].append(other)
        if isDirectory { filesInTheWay.insert(other) }
      }
    }
    for record in structure.indices { structure[record].sort() }
    for link in links {
      if let old = numbers[link.remote], let new = numbers[link.local] { newNames[old].append(new) }
    }
  }

  /// The strongly connected components, each after those that it depends on. This is Tarjan's algorithm without
  /// recursion, because a chain of renames may be long.
  private func components() -> [[Int]] {
    var visited = [Int?](repeating: nil, count: records.count)
    var lowest = [Int](repeating: 0, count: records.count)
    var isDone = [Bool](repeating: false, count: records.count)
    var open: [Int] = []
    var calls: [(record: Int, rest: ArraySlice<Int>, openCount: Int)] = []
    var components: [[Int]] = []
    var visits = 0
    func enter(_ record: Int) {
      (visited[record], lowest[record]) = (visits, visits)
      visits += 1
      calls.append((record, (structure[record] + newNames[record])[...], open.count))
      open.append(record)
    }
    for root in records.indices where visited[root] == nil {
      enter(root)
      while let record = calls.last?.record {
        if let next = calls[calls.count - 1].rest.popFirst() {
          if let visit = visited[next] {
            if !isDone[next] { lowest[record] = min(lowest[record], visit) }
          } else {
            enter(next)
          }
          continue
        }
        let start = calls.removeLast().openCount
        if let caller = calls.last?.record { lowest[caller] = min(lowest[caller], lowest[record]) }
        guard lowest[record] == visited[record] else { continue }
        for member in open[start...] { isDone[member] = true }
        components.append(open[start...].sorted())
        open.removeSubrange(start...)
      }
    }
    return components
  }

  /// Sends each record of a cycle once its dependencies are sent. Whenever none can be sent, it copies the content that
  /// one record waits for.
  private func stepsWithCopies(for component: [Int]) -> [Step] {
    var unsent = Set(component)
    var followers: [Int: [Int]] = [:]
    var missing: [Int: Int] = [:]
    for record in component {
      for earlier in structure[record] where unsent.contains(earlier) {
        followers[earlier, default: []].append(record)
        missing[record, default: 0] += 1
      }
    }
    var candidates = component.filter { missing[$0] == nil }
    // Records that wait only for a new name, by that name.
    var waiting: [Int: [Int]] = [:]
    // One copy of a file that is in the way of a directory frees all entries of that directory, so it is taken first.
    var awaited = component.filter(filesInTheWay.contains).flatMap { newNames[$0] }[...]
    var copied: Set<Int> = []
    var steps: [Step] = []
    while !unsent.isEmpty {
      var run: [PlannedOperation] = []
      while let record = candidates.popLast() {
        if let name = newNames[record].first(where: { unsent.contains($0) && !copied.contains($0) }) {
          waiting[name, default: []].append(record)
          awaited.append(name)
          continue
        }
        run.append(records[record])
        unsent.remove(record)
        candidates += waiting.removeValue(forKey: record) ?? []
        for follower in followers[record] ?? [] {
          missing[follower, default: 0] -= 1
          if missing[follower] == 0 { candidates.append(follower) }
        }
      }
      if !run.isEmpty { steps.append(.send(run)) }
      while candidates.isEmpty, let name = awaited.popFirst() {
        guard let freed = waiting.removeValue(forKey: name) else { continue }
        copied.insert(name)
        steps.append(.copy(path(name)))
        candidates = freed
      }
      precondition(unsent.isEmpty || !candidates.isEmpty, "the structure of a tree has no cycle")
    }
    return steps
  }
}
