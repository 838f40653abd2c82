package import StreamDiffCore

/// What a backup lacks because its server could not read it.
///
/// Exports and repositories store it as words that are separated by spaces:
///
///     NAME         the keyspace is missing
///     NAME:1,4     these tagged versions are missing
///     NAME:+9      the newest version is missing, so the keyspace has an older one. Release 0.6.0 reads this as NAME:9
///     NAME@7       the keyspace is as it was in v7 of the repository
///     +3           three more words did not fit
///
/// An incomplete backup replaces and prunes no earlier one, which may have the only copy of what it lacks. If the
/// version of `stable` is missing, it records that channel as removed, so that no reader gets another version in its
/// place. It always records the server's last version number, so that a restore reuses none.
package struct BackupGaps: Hashable, Sendable {
  package enum Loss: Hashable, Sendable {
    case keyspace
    case versions([VersionNumber])
    case newest(VersionNumber)
    case changes(since: UInt64)
  }

  package struct Gap: Hashable, Sendable {
    package let keyspace: KeyspaceName
    package let loss: Loss
  }

  package private(set) var listed: [Gap] = []
  package private(set) var unlisted: Int = 0

  package init() {}

  package var isEmpty: Bool { listed.isEmpty && unlisted == 0 }

  package mutating func add(_ loss: Loss, of keyspace: KeyspaceName) {
    listed.append(Gap(keyspace: keyspace, loss: loss))
  }

  /// Records the versions of a server's history that a backup could not save.
  package mutating func add(
    versionsOf history: TaggedHistory, missingFrom saved: TaggedHistory, in keyspace: KeyspaceName
  ) {
    let numbers = Set(saved.versions.map(\.number))
    if !numbers.contains(history.head.number) { add(.newest(history.head.number), of: keyspace) }
    let tagged = history.older.map(\.number).filter { !numbers.contains($0) }
    if !tagged.isEmpty { add(.versions(tagged), of: keyspace) }
  }

  package func lacksNewestVersion(of keyspace: KeyspaceName) -> Bool {
    self[keyspace].contains { if case .newest = $0 { true } else { false } }
  }

  /// The gaps in what a restore was asked for. An unlisted gap may be of any kind, so it always counts.
  package func affectingRestore(withVersions: Bool) -> BackupGaps {
    guard !withVersions else { return self }
    var gaps = self
    gaps.listed.removeAll { if case .versions = $0.loss { true } else { false } }
    return gaps
  }

  package subscript(keyspace: KeyspaceName) -> [Loss] {
    listed.filter { $0.keyspace == keyspace }.map(\.loss)
  }

  /// One sentence for each gap.
  /// - Parameters:
  ///   - backup: their subject, such as "this export".
  ///   - keyspace: leaves out the gaps of the others.
  package func warnings(about backup: String, in keyspace: KeyspaceName? = nil) -> [String] {
    let sentences: [String] = listed.filter { $0.keyspace == keyspace ?? $0.keyspace }.map { gap in
      switch gap.loss {
      case .keyspace: "\(backup) lacks keyspace \(gap.keyspace)"
      case .versions(let numbers):
        "\(backup) lacks the tagged \(numbers.map(\.description).joined(separator: ", ")) of keyspace \(gap.keyspace)"
      case .newest(let number):
        "\(backup) lacks \(number), the newest version of keyspace \(gap.keyspace), and has an older one in its place"
      case .changes(let version): "\(backup) has an old copy of keyspace \(gap.keyspace), from v\(version)"
      }
    }
    let rest = unlisted == 0 ? [] : ["\(backup) has \(unlisted) more keyspaces that are old or missing"]
    return (sentences + rest).map { $0 + ", because its server had damaged data" }
  }
}

extension BackupGaps {
  /// The longest last word.
  private static let countBytes: Int = 12

  package func encoded(limit: Int = .max) -> String {
    var (words, bytes): ([String], Int) = ([], Self.countBytes)
    for gap in listed {
      let word: String =
        switch gap.loss {
        case .keyspace: "\(gap.keyspace)"
        case .versions(let numbers):
          "\(gap.keyspace):" + numbers.map { "\($0.rawValue)" }.joined(separator: ",")
        case .newest(let number): "\(gap.keyspace):+\(number.rawValue)"
        case .changes(let version): "\(gap.keyspace)@\(version)"
        }
      bytes += word.utf8.count + 1
      guard bytes <= limit else { break }
      words.append(word)
    }
    let rest = unlisted + listed.count - words.count
    return (words + (rest > 0 ? ["+\(rest)"] : [])).joined(separator: " ")
  }

  /// A word that it does not understand counts as an unlisted gap.
  package init(decoding text: some StringProtocol) {
    for word in text.split(separator: " ") {
      if word.first == "+", let count = UInt32(word.dropFirst()) {
        unlisted += Int(count)
      } else if let gap = Gap(String(word)) {
        listed.append(gap)
      } else {
        unlisted += 1
      }
    }
  }
}

extension BackupGaps.Gap {
  fileprivate init?(_ word: String) {
    let name = word.prefix { $0 != ":" && $0 != "@" }
    guard !name.isEmpty, let keyspace = KeyspaceName(String(name)) else { return nil }
    let parts = word.dropFirst(name.count + 1).split(separator: ",", omittingEmptySubsequences: false)
    let numbers = parts.compactMap { UInt64($0) }
    switch word.dropFirst(name.count).first {
    case nil: self.init(keyspace: keyspace, loss: .keyspace)
    case _ where numbers.count < parts.count: return nil
    case ":" where parts.count == 1 && parts[0].first == "+":
      self.init(keyspace: keyspace, loss: .newest(VersionNumber(numbers[0])))
    case ":": self.init(keyspace: keyspace, loss: .versions(numbers.map { VersionNumber($0) }))
    default: self.init(keyspace: keyspace, loss: .changes(since: numbers[0]))
    }
  }
}
