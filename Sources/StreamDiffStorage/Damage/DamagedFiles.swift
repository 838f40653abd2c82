import StreamDiffCore
import Synchronization

/// The files in which reads have found damage, each with a sample of the values that failed.
package final class DamagedFiles: Sendable {
  /// The most files that are remembered. Each costs some reads at every check.
  private static let limit: Int = 256
  /// The most keys of one file. The smallest stay; they end in digests, so the sample favours no version.
  private static let keyLimit: Int = 32

  struct Name: Hashable {
    let keyspace: KeyspaceName
    let path: [UInt8]

    init(_ file: DamagedFile) { (keyspace, path) = (file.keyspace, file.path) }
  }

  struct Entry: Sendable {
    let name: Name
    /// In ascending order, and never empty.
    var keys: [[UInt8]]
    var affected: [VersionLabel] = []
    /// The retained versions for which `affected` was computed; `nil` if the keys have changed since.
    var retained: [VersionLabel]?

    var file: DamagedFile { DamagedFile(keyspace: name.keyspace, key: keys[0], versions: affected) }
  }

  private let entries: Mutex<[Name: Entry]> = Mutex([:])

  /// Sorted by keyspace and path.
  var all: [Entry] {
    entries.withLock { Array($0.values) }.sorted {
      $0.name.keyspace == $1.name.keyspace
        ? KeyOrder.precedes($0.keys[0], $1.keys[0]) : $0.name.keyspace < $1.name.keyspace
    }
  }

  subscript(file: DamagedFile) -> Entry? { entries.withLock { $0[Name(file)] } }

  package func add(_ file: DamagedFile) {
    let name = Name(file)
    entries.withLock { entries in
      guard entries.count < Self.limit || entries[name] != nil else { return }
      var entry = entries[name] ?? Entry(name: name, keys: [])
      let position = entry.keys.partitioningIndex { !KeyOrder.precedes($0, file.key) }
      guard position < Self.keyLimit, entry.keys.dropFirst(position).first != file.key else { return }
      entry.keys.insert(file.key, at: position)
      if entry.keys.count > Self.keyLimit { entry.keys.removeLast() }
      entry.retained = nil
      entries[name] = entry
    }
  }

  func remove(_ keys: [[UInt8]], of name: Name) {
    guard !keys.isEmpty else { return }
    entries.withLock { entries in
      entries[name]?.keys.removeAll(where: keys.contains)
      entries[name]?.retained = nil
      if entries[name]?.keys.isEmpty == true { entries[name] = nil }
    }
  }

  /// Stores the affected versions, unless the keys have changed meanwhile.
  func update(_ entry: Entry) {
    entries.withLock { if $0[entry.name]?.keys == entry.keys { $0[entry.name] = entry } }
  }
}
