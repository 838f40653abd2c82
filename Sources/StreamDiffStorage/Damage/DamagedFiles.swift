package import StreamDiffCore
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

  /// Which keyspaces may have damage that `entries` lacks, because of a limit or because a read could name no file.
  private struct Unlisted {
    var byKeyspace: [KeyspaceName: Bool] = [:]
    var isInOthers: Bool = false
  }

  private let entries: Mutex<[Name: Entry]> = Mutex([:])
  private let unlisted: Mutex<Unlisted> = Mutex(Unlisted())

  /// Sorted by keyspace and path.
  var all: [Entry] {
    entries.withLock { Array($0.values) }.sorted {
      $0.name.keyspace == $1.name.keyspace
        ? KeyOrder.precedes($0.keys[0], $1.keys[0]) : $0.name.keyspace < $1.name.keyspace
    }
  }

  /// In ascending order.
  func keys(in keyspace: KeyspaceName) -> [[UInt8]] {
    all.filter { $0.name.keyspace == keyspace }.flatMap(\.keys)
  }

  subscript(file: DamagedFile) -> Entry? { entries.withLock { $0[Name(file)] } }

  package func add(_ file: DamagedFile) {
    let name = Name(file)
    entries.withLock { entries in
      guard entries.count < Self.limit || entries[name] != nil else { return addUnlisted(in: file.keyspace) }
      var entry = entries[name] ?? Entry(name: name, keys: [])
      let position = entry.keys.partitioningIndex { !KeyOrder.precedes($0, file.key) }
      guard entry.keys.dropFirst(position).first != file.key else { return }
      if entry.keys.count == Self.keyLimit { addUnlisted(in: file.keyspace) }
      guard position < Self.keyLimit else { return }
      entry.keys.insert(file.key, at: position)
      if entry.keys.count > Self.keyLimit { entry.keys.removeLast() }
      entry.retained = nil
      entries[name] = entry
    }
  }

  /// Notes damage that only a search of all values can locate.
  /// - Parameter keyspace: `nil` if it may be in any.
  package func addUnlisted(in keyspace: KeyspaceName?) {
    unlisted.withLock { unlisted in
      if let keyspace { unlisted.byKeyspace[keyspace] = true } else { unlisted = Unlisted(isInOthers: true) }
    }
  }

  /// Call it when a search has found all stored entries intact.
  /// - Parameter keyspace: `nil` for all.
  package func removeUnlisted(in keyspace: KeyspaceName?) {
    unlisted.withLock { unlisted in
      if let keyspace { unlisted.byKeyspace[keyspace] = false } else { unlisted = Unlisted() }
    }
  }

  func mayHaveUnlisted(in keyspace: KeyspaceName) -> Bool {
    unlisted.withLock { $0.byKeyspace[keyspace] ?? $0.isInOthers }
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
