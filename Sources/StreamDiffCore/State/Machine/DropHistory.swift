/// What the replicated state remembers of dropped keyspaces, so that their ids are not reused and a push that began before a
/// drop cannot create the keyspace again with a part of its entries.
///
/// Running pulls and scans finish with the old content. A later write creates a keyspace with a new id, so a retried
/// drop cannot remove it.
public struct DropHistory: Hashable, Sendable {
  /// How many names are remembered. Each drop rewrites the whole record, at most 35 kB.
  package static let capacity = 256

  /// The highest id of a dropped keyspace; 0 before the first drop.
  public private(set) var highestID: UInt32 = 0
  /// The last drop of each name.
  private var recent: [KeyspaceName: LogIndex] = [:]
  /// The newest drop that no longer fits in `recent`.
  private var forgotten = LogIndex.zero

  public init() {}

  /// Keeps the id of a removed keyspace from being used again.
  mutating func reserve(_ id: UInt32) { highestID = max(highestID, id) }

  mutating func add(_ keyspace: KeyspaceRecord, at index: LogIndex) {
    reserve(keyspace.id)
    recent[keyspace.name] = index
    guard recent.count > Self.capacity, let oldest = recent.min(by: { $0.value < $1.value }) else { return }
    recent[oldest.key] = nil
    forgotten = oldest.value
  }

  /// Why a push must not continue; `nil` if it may. A push that is older than the history has to compare again in a new session.
  /// - Parameter index: an entry at which the push was running.
  package func refusal(ofPushTo name: KeyspaceName, since index: LogIndex) -> StateMachine.Refusal? {
    if let drop = recent[name] { return drop > index ? .dropped(name) : nil }
    return forgotten > index ? .sessionExpired : nil
  }

  /// `highest id u32 | forgotten u64 | by ascending name: index u64 | name, length u8 | bytes`, little-endian.
  package func encode() -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.append(littleEndian: highestID)
    bytes.append(littleEndian: forgotten.rawValue)
    for (name, index) in recent.sorted(by: { $0.key < $1.key }) {
      bytes.append(littleEndian: index.rawValue)
      bytes.append(UInt8(name.description.utf8.count))
      bytes += name.description.utf8
    }
    return bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let id = reader.u32(), id > 0, id < 1 << 31, let last = reader.u64() else { return nil }
    highestID = id
    forgotten = LogIndex(last)
    while reader.remaining > 0 {
      guard recent.count < Self.capacity, let index = reader.u64(), let length = reader.u8(),
        let text = reader.take(Int(length)), let name = KeyspaceName(String(decoding: text, as: UTF8.self))
      else { return nil }
      recent[name] = LogIndex(index)
    }
    guard encode() == bytes else { return nil }
  }
}
