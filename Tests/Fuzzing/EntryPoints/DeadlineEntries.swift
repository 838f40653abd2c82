import StreamDiffCore

extension EntryPoints {
  /// Log entries with deadlines. Whatever they are, both indexes list the same keys, and those exist.
  static let deadlineLog = EntryPoint("deadline-log", shape: .parts, seeds: { [DeadlineSamples.log] }) {
    input, seen in
    var machine = StateMachine()
    var store = MapStore()
    store.featureLevel = .deadlines
    for (index, part) in Shape.parts.split(input).enumerated() {
      guard let command = try? Command(decoding: Array(part.dropFirst(2))) else { continue }
      try require(try Command(decoding: command.encode()) == command, "a command changes when it is encoded")
      _ = machine.apply(command, at: LogIndex(UInt64(index) + 1), to: &store)
      func entries(_ name: KeyspaceName) -> [[UInt8]: [UInt8]] {
        store.keyspace(named: name).flatMap { store.contents[$0.id]?.values } ?? [:]
      }
      for name in store.keyspaces.compactMap(\.name.deadlinesOwner) {
        let (values, deadlines, queue) = (entries(name), entries(name.deadlines), entries(name.expiries))
        seen.note(count: deadlines.count)
        try require(deadlines.keys.allSatisfy { values[$0] != nil }, "a deadline has no key")
        try require(queue.count == deadlines.count, "the indexes differ in size")
        for entry in queue {
          let expiry = DeadlineIndex.decode(expiry: entry)
          try require(
            expiry.map { deadlines[$0.key] == $0.deadline.bytes } == true, "a queued key lacks its deadline")
        }
      }
    }
  }
}

private enum DeadlineSamples {
  /// Puts, a refresh, an outdated and a valid expiry, the removal of a deadline, and a drop.
  static var log: [UInt8] {
    let (early, late) = (KeyDeadline(clamping: 5), KeyDeadline.latest)
    func batch(_ name: KeyspaceName, _ operations: Operation...) -> Command {
      .operations(OperationBatch(keyspace: name, kind: .plain, operations: Samples.encoded(operations)))
    }
    let name = KeyspaceName.default
    return [
      batch(
        name, Operation(key: [1], value: [7], deadline: early),
        Operation(key: [2], value: [], deadline: early)),
      batch(name, Operation(key: [3], expectation: .absent, value: [8], deadline: late)),
      batch(
        name.deadlines, Operation(settingDeadline: late, of: [1]), Operation(settingDeadline: late, of: [4])),
      batch(name, Operation(expiring: [1], at: early), Operation(expiring: [2], at: early)),
      batch(name.deadlines, Operation(settingDeadline: nil, of: [3])),
      .seal(name.deadlines), .dropKeyspace(name, id: 1),
      batch(name, Operation(key: [1], value: [7], deadline: late)),
    ].flatMap { Shape.parts.part($0.encode()) }
  }
}
