/// Hides damaged files, keys and keyspaces from callers that may not read them.
///
/// Damage in one keyspace stops a whole member, so its description reaches the callers of all others: inside other errors
/// and alarms, and from members of any release. The rule therefore reads the finished text. Such a text says "damage" or
/// "repair", and names what is affected as `keyspace NAME`.
extension Rights {
  private static let notice: String =
    "this caller may not read the affected data; the server's log has the details"

  /// Returns `text`, or only its introduction if it describes damage in a keyspace that these rights do not let one read.
  package func concealingDamage(in text: String) -> String {
    if allows(Permission(.reader)) { return text }
    let bytes: [UInt8] = Array(text.utf8)
    let topics: [Int] = bytes.ends(of: "damage") + bytes.ends(of: "repair")
    guard let topic = topics.min(), !mayReadAll(namedIn: bytes) else { return text }
    guard let end = bytes.ends(of: ": ").first(where: { $0 > topic }) else { return Self.notice }
    let introduction: [UInt8] = Array(bytes[..<end])
    guard mayReadAll(namedIn: introduction) else { return Self.notice }
    return String(decoding: introduction, as: UTF8.self) + Self.notice
  }

  /// Conceals the problem and the remedy in a row of the table `StatusTable.alarms`.
  package func concealingDamage(inAlarm row: StatusRow) -> StatusRow {
    let alarm = Alarm(row)
    let problem: String = concealingDamage(in: alarm.problem)
    if problem == alarm.problem, concealingDamage(in: alarm.remedy) == alarm.remedy { return row }
    var concealed = StatusRow(row.health)
    for field in row.fields {
      switch field.name {
      case "problem": concealed.append(field.name, .text(problem))
      case "remedy": concealed.append(field.name, .text("Tell an operator of this server."))
      default: concealed.append(field.name, field.value)
      }
    }
    return concealed
  }

  /// A file's name may imitate the name of a keyspace. That can only hide more, because every name must be readable.
  private func mayReadAll(namedIn text: [UInt8]) -> Bool {
    let unnamed: [Int] = ["the", "this", " a", "another"].flatMap { text.ends(of: "\($0) keyspace ") }
    let starts: [Int] = text.ends(of: "keyspace ").filter { !unnamed.contains($0) }
    // The text may have been cut between a file and its keyspace.
    if let file = text.ends(of: "the file \"").last, file > (starts.last ?? 0) { return false }
    return starts.allSatisfy { start in
      let name = String(decoding: text[start...].prefix(while: Self.isInName), as: UTF8.self)
      if name.isEmpty { return true }
      guard let keyspace = KeyspaceName(name) else { return false }
      return allows(Permission(.reader, in: .keyspace(keyspace)))
    }
  }

  /// False for "@", so a hidden keyspace counts as its owner.
  private static func isInName(_ byte: UInt8) -> Bool {
    KeyspaceName(String(decoding: [byte], as: UTF8.self)) != nil
  }
}

extension [UInt8] {
  /// The offset after each occurrence of `word`.
  fileprivate func ends(of word: String) -> [Int] {
    indices.filter { self[$0...].starts(with: word.utf8) }.map { $0 + word.utf8.count }
  }
}
