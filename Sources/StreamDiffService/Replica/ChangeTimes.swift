import StreamDiffCore
import StreamDiffFiles
import StreamDiffStorage
import StreamDiffTransport
import Synchronization

/// Remembers when this member last applied a change to each keyspace. The log has no time of day, so the times are not
/// replicated, and a member that catches up notes later ones than its leader.
///
/// The file `changes` has a line `KEYSPACE INDEX UNIX-SECONDS` for each keyspace, and then their CRC32C. The index keeps a
/// replay from counting as a new change. The file only informs operators, so it is not synced, and is ignored if it is damaged.
final class ChangeTimes: Sendable {
  private struct Change: Equatable {
    let index: UInt64
    let time: UInt64
  }

  private static let interval: Duration = .seconds(1)
  private static let maximumFileBytes: Int = 64 << 20

  private let store: StateStore
  private let path: String
  private let known: Mutex<[KeyspaceName: Change]>
  private let saved: Mutex<[KeyspaceName: Change]>
  private let saver: Mutex<Task<Void, any Error>?> = Mutex(nil)

  /// Blocks.
  init(of store: StateStore, in directory: String) {
    self.store = store
    path = directory + "/changes"
    var changes: [KeyspaceName: Change] = [:]
    let bytes = PrivateDirectory.read(path, limit: Self.maximumFileBytes, marksUse: false) ?? []
    for line in String(decoding: ChecksumPlace.last.content(of: bytes) ?? [], as: UTF8.self).split(
      separator: "\n")
    {
      let words = line.split(separator: " ")
      guard words.count == 3, let name = KeyspaceName(String(words[0])), let index = UInt64(words[1]),
        let time = UInt64(words[2])
      else { continue }
      changes[name] = Change(index: index, time: time)
    }
    known = Mutex(changes)
    saved = Mutex(changes)
    let task = Task { [weak self] in
      while self != nil {
        try await Task.sleep(for: Self.interval)
        guard let self, isUnsaved else { continue }
        await FileThreads.run { self.save() }
      }
    }
    saver.withLock { $0 = task }
  }

  /// In Unix seconds.
  var times: [KeyspaceName: UInt64] { update().mapValues(\.time) }

  /// Blocks.
  func stop() {
    saver.withLock { $0 }?.cancel()
    if isUnsaved { save() }
  }

  private var isUnsaved: Bool { update() != saved.withLock { $0 } }

  private func update() -> [KeyspaceName: Change] {
    known.withLock { known in
      // A replay groups the entries into other commits, so only a commit that begins after the known one is new.
      for (name, commit) in store.lastChanges
      where !commit.isEmpty && commit.lowerBound.rawValue >= known[name]?.index ?? 0 {
        known[name] = Change(index: commit.upperBound.rawValue, time: UnixTime.milliseconds / 1000)
      }
      return known
    }
  }

  private func save() {
    saved.withLock { saved in
      let changes = update()
      let lines = changes.filter { store.keyspace(named: $0.key) != nil }.map {
        "\($0) \($1.index) \($1.time)\n"
      }
      try? {
        let pending = try PendingFile(replacing: path)
        try ChecksumPlace.last.adding(to: Array(lines.joined().utf8)).withUnsafeBytes {
          try pending.file.write($0, at: 0, path: path)
        }
        try pending.publish(isDurable: false)
        saved = changes
      }()
    }
  }
}
