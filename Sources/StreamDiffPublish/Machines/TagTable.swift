import StreamDiffCore

/// The tags of a keyspace as a client sees them, to tell ahead of time whether a move fits into `VersionLimits`.
package struct TagTable: Sendable {
  package enum Limit: Hashable, Sendable {
    /// The versions that tags retain. A channel retains its version and the previous one.
    case heldVersions
    case tags(of: UInt64)

    package var maximum: Int {
      self == .heldVersions ? VersionLimits.taggedVersions : VersionLimits.tagsPerVersion
    }
  }

  private struct Entry {
    var tags: [String] = []
    var formerTags: [String] = []

    var holders: [String] { tags + formerTags }
  }

  /// Stands for a version that has yet to be pushed.
  static let nextVersion: UInt64 = .max

  private var entries: [UInt64: Entry]

  init(_ versions: [VersionLog.Version]) {
    entries = Dictionary(versions.map { ($0.number, Entry(tags: $0.tags, formerTags: $0.formerTags)) }) {
      first, _ in first
    }
  }

  func usage(of limit: Limit) -> Int {
    guard case .tags(let number) = limit else { return entries.values.count { !$0.holders.isEmpty } }
    return entries[number]?.tags.count ?? 0
  }

  var exceededLimit: Limit? { limits.first { usage(of: $0) > $0.maximum } }

  /// The first limit of which four fifths are used.
  var nearLimit: Limit? { limits.first { 5 * usage(of: $0) >= 4 * $0.maximum } }

  private var limits: [Limit] {
    let fullest = entries.max { ($0.value.tags.count, $0.key) < ($1.value.tags.count, $1.key) }
    return [.heldVersions] + (fullest.map { [.tags(of: $0.key)] } ?? [])
  }

  /// The tags whose removal helps against a limit, those of the oldest versions first.
  /// - Parameter kept: the tags that stay in any case, and so make it useless to remove others from their versions.
  func tags(filling limit: Limit, besides kept: Set<String>) -> [VersionTag] {
    let helpful = entries.filter { number, entry in
      limit == .heldVersions ? kept.isDisjoint(with: entry.holders) : limit == .tags(of: number)
    }
    let names = helpful.sorted { $0.key < $1.key }.flatMap { _, entry in
      // This order has pr-9 before pr-10.
      (limit == .heldVersions ? entry.holders : entry.tags).sorted { ($0.count, $0) < ($1.count, $1) }
    }
    var seen = kept
    return names.filter { ChannelMark($0) == nil && seen.insert($0).inserted }.compactMap { VersionTag($0) }
  }

  /// Also adds a tag that does not exist.
  func moving(_ tag: VersionTag, to number: UInt64) -> TagTable {
    let name = tag.description
    let former = entries.first { $0.value.tags.contains(name) }?.key
    guard former != number else { return self }
    var moved = removing([tag])
    if let former { moved.entries[former]?.formerTags.append(name) }
    moved.entries[number, default: Entry()].tags.append(name)
    return moved
  }

  func removing(_ tags: [VersionTag]) -> TagTable {
    let names = Set(tags.map(\.description))
    var table = self
    table.entries = entries.mapValues { entry in
      Entry(
        tags: entry.tags.filter { !names.contains($0) },
        formerTags: entry.formerTags.filter { !names.contains($0) })
    }
    return table
  }
}

extension [ChannelPosition] {
  /// The limit that keeps these channels from moving to a version one after the other, although they give up their marks.
  func exceededLimit(movingTo number: UInt64) -> TagTable.Limit? {
    var table = TagTable(first?.versions ?? [])
    for position in self {
      table = table.removing(position.expendableMarks(forMoveTo: number)).moving(position.channel, to: number)
      if let limit = table.exceededLimit { return limit }
    }
    return nil
  }
}

extension ChannelPosition {
  /// A release outdates all marks of its channel. A rollback outdates those that name its target.
  func expendableMarks(forMoveTo number: UInt64) -> [VersionTag] {
    marks.map(\.tag).filter { number > version ?? 0 || find(.tag($0))?.number == number }
  }
}

extension TagTable.Limit {
  /// Completes "… has not moved, because".
  package var problem: String {
    guard case .tags(let number) = self else {
      return "channels and tags would hold more than \(maximum) versions"
    }
    return "v\(number) would have more than \(maximum) tags"
  }
}
