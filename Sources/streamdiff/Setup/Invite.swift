import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

struct Invite: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "invite",
    abstract: "Issue, list or revoke tokens for machines, pipelines and people.",
    discussion: """
      Examples:
        sudo streamdiff invite site
        sudo streamdiff invite site --name web-1
        sudo streamdiff invite site --publish
        sudo streamdiff invite --operator --name alice
        sudo streamdiff invite --list
        sudo streamdiff invite --revoke web-1

      Run it where `streamdiff init` ran. By default a token reads only NAME, lasts as long as the CA, and may be shared by \
      many machines. Standard output has only the token.

      The command returns when the server has the change. Each member of a group has its own roles.conf: the command names \
      those that lack the change, and exits with 2.

      \(Exit.table)
      """)

  @Argument(
    help: ArgumentHelp("The keyspace. A token covers all of its channels.", valueName: "name"),
    transform: ChannelReference.parse)
  var target: ChannelReference?
  @Flag(help: "For a pipeline: also allow publish and rollback of NAME.") var publish = false
  @Flag(name: .customLong("operator"), help: "For a person: allow everything, in all keyspaces.")
  var isOperator = false
  @Option(help: ArgumentHelp("What to call the token in lists, logs and history.", valueName: "label"))
  var name: String?
  @Option(
    help: ArgumentHelp(
      "The token's lifetime. Default: 365d with --publish or --operator, otherwise that of the CA.",
      valueName: "90d"))
  var validFor: TimeSpan?
  @Flag(help: "List the tokens with their rights and expiry.") var list = false
  @Option(help: ArgumentHelp("Revoke the token with this name or label.", valueName: "label")) var revoke:
    String?
  @Option(
    help: ArgumentHelp("Check that all members have this token's grant or revocation.", valueName: "label"))
  var check: String?
  @Option(
    help: ArgumentHelp(
      "Addresses for the token. Default: that of `init`, and the other members.", valueName: "host:port,…"))
  var server: String?
  @OptionGroup var location: SetupOption
  @Flag(help: "Print the result as one JSON object.") var json = false

  private var purpose: TokenPurpose? {
    isOperator ? .operating : target.map { publish ? .publishing($0.keyspace) : .deploying($0.keyspace) }
  }

  func validate() throws {
    guard [target != nil, isOperator, list, revoke != nil, check != nil].count(where: \.self) == 1 else {
      throw ValidationError("give exactly one of NAME, --operator, --list, --revoke and --check")
    }
    if publish, target == nil { throw ValidationError("--publish needs NAME") }
    if publish, let target, target.description.contains(":") {
      throw ValidationError("a token cannot be limited to a channel: write \(target.keyspace)")
    }
    if purpose == nil, name != nil || validFor != nil {
      throw ValidationError("--name and --valid-for describe a new token")
    }
    if let name, !TokenName.isLabel(name) { throw ValidationError("--name is \(TokenName.labelRule)") }
    try validFor.map(Certs.check(lifetime:))
  }

  func run() async throws {
    do {
      let directory = try location.authorityDirectory()
      let issuer = TokenIssuer(directory)
      if list { return try printList(issuer.entries()) }
      // A new file would replace the rules that a running server has kept in memory, including its deny rules.
      guard try PathText.exists(issuer.rolesPath) || issuer.names().isEmpty else {
        throw ClientFailure(
          .refused,
          "\(issuer.rolesPath) is missing: restore it, or create it empty, which ends the rights of all tokens"
        )
      }
      let named = try server.map(ServerOptions.addresses(in:))
      if let purpose {
        let survey = try await MemberSurvey(of: directory, named: named)
        try await survey.checkCertificates(at: named ?? [])
        try await issue(for: purpose, issuer, survey)
      } else {
        let token = try find(revoke ?? check ?? "", issuer)
        // The revocation must not wait for a server that does not answer.
        if revoke != nil { try issuer.revoke(token) }
        try await confirm(token, issuer, MemberSurvey(of: directory, named: named))
      }
    } catch  where !(error is ValidationError) {
      throw Exit.because(of: error)
    }
  }

  private func issue(for purpose: TokenPurpose, _ issuer: TokenIssuer, _ survey: MemberSurvey) async throws {
    let (token, entry) = try issuer.issue(
      for: purpose, label: name ?? purpose.defaultLabel,
      lifetime: validFor?.duration ?? purpose.defaultLifetime,
      servers: survey.publicAddresses)
    if !json {
      Output.note(
        "\(entry.name) is \(entry.rights) until \(entry.certificate.expiryDay), and is shown only once:\n\n")
      Output.print(token.text)
      Output.note("\n\(nextStep(for: purpose))\n")
    }
    let gaps = try await survey.gaps(for: entry.name)
    try finish(entry.name, [("token", .string(token.text))] + entry.members, gaps, survey)
  }

  private func nextStep(for purpose: TokenPurpose) -> String {
    switch purpose {
    case .deploying(let keyspace):
      "Run this on each machine, and paste the token:\n  sudo streamdiff deploy \(target?.description ?? "") /srv/\(keyspace) --service"
        + "\nAn installed service takes this line's channel. It keeps its flags if the machine has StreamDiff 0.7.0 or later."
    case .publishing(let keyspace):
      "Store it as the pipeline's secret variable STREAMDIFF_TOKEN, and run:\n  streamdiff publish ./public \(keyspace)"
    case .operating: "Run this on the operator's computer, and paste the token:\n  streamdiff login"
    }
  }

  private func confirm(_ token: TokenName, _ issuer: TokenIssuer, _ survey: MemberSurvey) async throws {
    let rights = try issuer.roles().rights(of: token.identity)
    let gaps = try await survey.gaps(for: token)
    if !json, gaps.isEmpty {
      Output.print(
        revoke != nil
          ? "revoked \(token)"
          : "all members agree on \(token): \(rights.isLockedOut ? "revoked" : "\(rights)")")
    }
    try finish(token, [("name", .string("\(token)")), ("revoked", .bool(rights.isLockedOut))], gaps, survey)
  }

  private func finish(
    _ token: TokenName, _ members: [(String, JSON)], _ gaps: [MemberSurvey.Gap], _ survey: MemberSurvey
  ) throws {
    let lacking = gaps.map { JSON.object([("member", .string($0.member)), ("reason", .string($0.reason))]) }
    if json { Output.print(JSON.object(members + [("lacking", .array(lacking))]).text) }
    try survey.report(
      gaps,
      check: location.hint(["invite", "--check", "\(token)"] + (server.map { ["--server", $0] } ?? [])))
  }

  private func find(_ text: String, _ issuer: TokenIssuer) throws -> TokenName {
    let roles = try issuer.roles()
    // A token whose record is lost still has its rights, so it can be revoked by its full name.
    if let name = TokenName(text), roles.rights(of: name.identity) != Rights() { return name }
    let matches = TokenName.matching(text, among: try issuer.names(), roles: roles)
    guard matches.count != 1 else { return matches[0] }
    let problem = matches.isEmpty ? "no token is" : "\(matches.count) tokens are"
    throw ClientFailure(
      .failed,
      "\(problem) called '\(printable(text.utf8.prefix(80)))': take a full name from `\(location.hint(["invite", "--list"]))`"
    )
  }

  private func printList(_ entries: [TokenIssuer.Entry]) {
    guard !json else {
      return Output.print(JSON.object([("tokens", .array(entries.map { .object($0.members) }))]).text)
    }
    let rows = entries.map { entry in
      [
        "\(entry.name)", entry.issued, entry.certificate.expiryDay,
        entry.state == .valid ? "\(entry.rights)" : entry.state.rawValue,
      ]
    }
    Output.print(TextTable.lines([["NAME", "ISSUED", "EXPIRES", "RIGHTS"]] + rows).joined(separator: "\n"))
  }
}

extension TokenIssuer.Entry {
  fileprivate enum State: String { case valid, revoked, expired, ungranted }

  fileprivate var state: State {
    if rights.isLockedOut { return .revoked }
    if certificate.secondsLeft < 0 { return .expired }
    return rights == Rights() ? .ungranted : .valid
  }

  fileprivate var issued: String { readable(timestamp: issueTime) }

  var members: [(String, JSON)] {
    [
      ("name", .string("\(name)")), ("label", .string(name.label)), ("rights", .string("\(rights)")),
      ("issued", .string(issued)), ("expires", .string(certificate.expiry)),
      ("state", .string(state.rawValue)),
    ]
  }
}
