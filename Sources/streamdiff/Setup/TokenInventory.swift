import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// The tokens and the members' keys that `invite` can list and name. After a restore, or on another host, only the group
/// may know one.
struct TokenInventory {
  private let directory: String
  private let named: [ServerAddress]?
  private let issuer: TokenIssuer
  /// The group's records; `nil` if it has not sent them.
  private(set) var group: [TokenRecord]?
  /// Why tokens may be missing.
  private var gap: String?

  /// Waits only briefly for the group.
  init(of directory: String, named: [ServerAddress]?) async throws {
    self.directory = directory
    self.named = named
    issuer = TokenIssuer(directory)
    // A damaged server.conf must not prevent a revocation.
    let servers = MemberSurvey.contacts(of: try? ServerSetup(in: directory), named: named)
    let replication = await TokenReplication(issuer, at: servers, waitsForLeader: false)
    group = replication.records
    guard group == nil, try !Self.isComplete(withoutServer: directory, named: named) else { return }
    gap = replication.failure?.detail ?? "no server is named"
  }

  /// Whether no group can have other records of this setup. One without a stamp may be a copy from before the first record.
  static func isComplete(withoutServer directory: String, named: [ServerAddress]?) throws -> Bool {
    guard named == nil, let setup = try? ServerSetup(in: directory), setup.isUnused else { return false }
    return try TokenIssuer(directory).ledger().roles.stamp != nil
  }

  // MARK: Listing

  func show(json: Bool) async throws {
    let ledger = try issuer.ledger(with: group)
    let tokens = try issuer.entries(in: ledger)
    // A key without a record is known only to its holder.
    let survey = group == nil ? nil : try? await MemberSurvey(of: directory, named: named)
    let inUse = try await survey?.certificates().compactMap(\.certificate) ?? []
    let keys = issuer.keys(in: ledger, inUse: inUse)
    func isInUse(_ key: TokenIssuer.Entry) -> Bool { inUse.contains { $0.name == key.name.description } }
    if json {
      let fields: [(String, JSON)] = [
        ("tokens", .array(tokens.map { .object($0.members) })),
        ("keys", .array(keys.map { .object($0.members + [("in_use", .bool(isInUse($0)))]) })),
        ("complete", .bool(gap == nil)),
      ]
      Output.print(JSON.object(fields).text)
    } else {
      var rows = [["NAME", "ISSUED", "EXPIRES", "RIGHTS"]] + tokens.map(\.row)
      for key in keys {
        var row = key.row
        if isInUse(key) { row[3] += ", in use" }
        rows.append(row)
      }
      Output.print(TextTable.lines(rows).joined(separator: "\n"))
    }
    guard let gap else { return }
    Output.complain(
      "warning: the list may lack tokens, keys and revocations, because no leader has sent the group's (\(gap)): start "
        + "the server, or name the running members with --server")
  }

  // MARK: Finding

  /// - Parameter text: a label, or a full name with or without `CN=`.
  /// - Returns: one token or key, or the names that cover all keys of a member.
  mutating func find(_ text: String, location: SetupOption) async throws -> [TokenName] {
    let full = TokenName(tokenOrKey: String(text.trimmingPrefix("CN=")))
    if full == nil, gap != nil { await awaitLeader() }
    let ledger = try issuer.ledger(with: group)
    let tokens = TokenName.matching(text, among: try issuer.names(in: ledger), roles: ledger.roles)
    let known = issuer.keys(in: ledger, inUse: []).map(\.name)
    let list = "`\(location.hint(["invite", "--list"]))`"
    let quoted = "'\(printable(text.utf8.prefix(80)))'"
    var keys = TokenName.keys(labelled: text, known: known)
    if let full {
      // A token whose record is lost still has its rights.
      let hasRights = full.node == nil && ledger.roles.rights(of: full.identity) != Rights()
      if hasRights || tokens == [full] { return [full] }
      if tokens.isEmpty, full.node != nil || gap != nil {
        if !full.isPattern, !known.contains(full) {
          Output.complain("warning: this host has no record of \(full), so check its spelling")
        }
        return [full]
      }
      if full.node != nil { keys = [full] }
    }
    let choices = tokens.map { "\($0)" } + keys.map { "\($0)" == text ? "CN=\($0)" : "\($0)" }
    let names = choices.isEmpty ? "none" : choices.joined(separator: ", ")
    if let gap {
      throw ClientFailure(
        .unreachable,
        "nothing was changed, because other tokens may be called \(quoted), and no leader has sent the group's (\(gap)): "
          + "give a full name (this host knows \(names)), or name the running members with --server")
    }
    if tokens.isEmpty, !keys.isEmpty {
      warnOfOtherCertificates(than: text)
      return keys
    }
    if tokens.count == 1, keys.isEmpty { return tokens }
    guard !tokens.isEmpty else {
      throw ClientFailure(.failed, "no token is called \(quoted): take a full name from \(list)")
    }
    let kinds = keys.isEmpty ? "tokens" : "tokens and keys"
    throw ClientFailure(
      .failed,
      "\(choices.count) \(kinds) are called \(quoted): take a full name from \(list)"
        + (keys.isEmpty ? "" : " (\(names))"))
  }

  private func warnOfOtherCertificates(than label: String) {
    guard !PathText.exists("\(directory)/\(ServerSetup.fileName)") else { return }
    Output.complain(
      "warning: \(label) covers only keys from `init` and `invite`: deny any other certificate of that member in each "
        + "member's roles.conf")
  }

  /// Asks again, for as long as an election takes.
  private mutating func awaitLeader() async {
    guard let survey = try? await MemberSurvey(of: directory, named: named) else { return }
    group = await TokenReplication(issuer, at: survey.addresses).records
    if group != nil { gap = nil }
  }
}

extension TokenIssuer.Entry {
  private enum State: String { case valid, revoked, expired, ungranted }

  private var state: State {
    if rights.isLockedOut { return .revoked }
    if hasDates, expiryTime < Certificate.currentTime { return .expired }
    return rights == Rights() ? .ungranted : .valid
  }

  fileprivate var row: [String] {
    [
      "\(name)", hasDates ? issued : "-", hasDates ? expiryDay : "-",
      state == .valid ? "\(rights)" : state.rawValue,
    ]
  }

  private var issued: String { readable(timestamp: issueTime) }

  private var expiry: String { readable(timestamp: expiryTime).split(separator: "T").joined(separator: " ") }

  private var expiryDay: String {
    guard expiryTime < Certificate.noExpiry else { return "never" }
    return String(Certificate.validity(until: expiryTime).trimmingPrefix("until "))
  }

  var members: [(String, JSON)] {
    [
      ("name", .string("\(name)")), ("label", .string(name.label)), ("rights", .string("\(rights)")),
      ("issued", hasDates ? .string(issued) : .null), ("expires", hasDates ? .string(expiry) : .null),
      ("state", .string(state.rawValue)),
    ]
  }
}
