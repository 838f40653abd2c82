/// How a client keeps its `GroupSuccession` between commands.
extension GroupSuccession {
  package static let maximumFileBytes: Int = maximumTextBytes + 64
  private static let fileHeader: String = "streamdiff groups 1"

  /// Whether any group is known to supersede another.
  package var hasForcing: Bool { records.contains { $0.forcing != nil } }

  package static let maximumSites: Int = 32

  /// The addresses for which a client remembers a forcing, each as `site(at:)`. A clone of the group has other ones.
  package var sites: [String] {
    let addresses = forcedFamilies.records.reversed().flatMap(\.members).map(\.address).filter { !$0.isEmpty }
    return Set(addresses.prefix(Self.maximumSites).map(Self.site)).sorted()
  }

  package static func site(at address: String) -> String {
    String(CRC32C(Array(address.lowercased().utf8)).rawValue, radix: 16)
  }

  /// The families in which a group has been forced.
  package var forcedFamilies: GroupSuccession {
    let families = Set(records.compactMap(\.forcing?.family))
    return GroupSuccession(records: records.filter { families.contains($0.family) })
  }

  /// What remains when a user accepts a superseded group, and with it the loss of what its successors have.
  package func forgetting(familyOf group: GroupID) -> GroupSuccession {
    let family = self[group]?.family ?? group
    return GroupSuccession(records: records.filter { $0.family != family })
  }

  /// Adds what the same client has saved elsewhere.
  package func merging(_ other: GroupSuccession) -> GroupSuccession {
    guard let newest = other.records.last else { return self }
    var merged = self
    merged.merge(other, keeping: newest.group)
    return merged
  }

  /// The forcing by which a group, or one of its ancestors, has left `former`.
  package func fork(of group: GroupID, from former: GroupID) -> Forcing? {
    guard let record = self[group] else { return nil }
    return ancestry(of: record).compactMap(\.forcing).first { $0.former == former }
  }

  /// A header line, `text`, and the CRC32C of those two lines in hexadecimal.
  package var file: [UInt8] { "\(Self.fileHeader)\n\(text)\n".addingChecksum(after: "") }

  /// - Returns: `nil` for a damaged file, or one of another format.
  package init?(file: [UInt8]) {
    let lines = String(decoding: file, as: UTF8.self).split(separator: "\n")
    guard lines.count == 3, let saved = GroupSuccession(text: lines[1]), saved.file == file else {
      return nil
    }
    self = saved
  }
}

extension GroupSuccession.Forcing {
  /// Whether the survivor had the former group's log up to an index. The skipped indexes hide that from `ancestry`.
  /// - Parameter origin: that of a state of the survivor's group.
  package func keeps(_ index: LogIndex, in epoch: EpochID?, by origin: ExportOrigin) -> Bool {
    // Logs that end in the same term have the same entries (Raft §5.3).
    index <= last.index && origin.epochs.epochs.contains { $0.id == epoch && $0.term == last.term }
  }
}
