import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

extension Connection {
  /// The flags with which another shell reaches the same group.
  private var arguments: [String] {
    var list = ArgumentList()
    list.add("--server", options.server)
    list.add("--remote", profile == .remoteVariable ? remote?.name : options.remote)
    list.add("--token-file", options.tokenFile)
    list.add("--login", if: options.login)
    list.add("--zone", options.zone)
    list.add("--insecure", if: options.insecure)
    list.add("--tls-cert", options.security.tlsCert)
    list.add("--tls-key", options.security.tlsKey)
    list.add("--tls-ca", options.security.tlsCa)
    list.add("--tls", options.security.tls)
    for flag in repository?.given.flags ?? [] { list.add(flag.name, flag.value) }
    return list.words
  }

  /// A command line that reaches the same group, for a command that finds its token as the verbs do.
  func hint(verb words: [String]) -> String {
    let wasPasted = profile == nil && token?.isFile == false
    return shellCommandLine(["streamdiff"] + words + arguments + (wasPasted ? ["--token-file", "-"] : []))
  }

  /// A command line that reaches the same group, for a command that takes only `--keyspace`.
  func hint(_ words: [String], in keyspace: KeyspaceName) -> String {
    hint(verb: words + ["--keyspace", "\(keyspace)"] + (usesLogin ? ["--login"] : []))
  }

  /// Makes a message fit the command line. Servers and the library do not know how a command has named its keyspace and
  /// its group, so their advice lacks both.
  func worded(_ text: String) -> String {
    var text = text
    if !isEncrypted, TokenInput.hasLogin {
      text.replace(TLSFiles.remedy, with: "pass --login to use your saved token")
    }
    guard let keyspace else { return text }
    let parts = keyspace.worded(text).split(separator: "`", omittingEmptySubsequences: false)
    let completed = parts.enumerated().map { position, part in
      position.isMultiple(of: 2) ? String(part) : completing(String(part), in: keyspace.name)
    }
    return completed.joined(separator: "`")
  }

  /// Adds the keyspace and the flags of this connection to a command of `version` or `rollout` that lacks them.
  private func completing(_ command: String, in keyspace: KeyspaceName) -> String {
    let words = command.split(separator: " ").map(String.init)
    let isLog = words.starts(with: ["streamdiff", "version", "log"])
    let takesKeyspace = ["version", "rollout"].contains { words.starts(with: ["streamdiff", $0]) }
    let operands = Array(words.dropFirst())
    let hasKeyspace =
      isLog ? words.count > 3 : ["--in", "--keyspace", "\(keyspace)"].contains(where: words.contains)
    guard takesKeyspace, !hasKeyspace else { return command }
    guard isForVerb else { return hint(operands, in: keyspace) }
    return hint(verb: operands + (isLog ? [] : ["--in"]) + ["\(keyspace)"])
  }

  /// The lines that offer these commands. They are never wrapped, so that they can be copied.
  func lines(for ways: [WayOut], in keyspace: KeyspaceName) -> [String] {
    ways.map { RolloutStatus.cell($0.line(in: keyspace, commandLine(for: $0))) }
  }

  func json(for ways: [WayOut], in keyspace: KeyspaceName) -> (String, JSON) {
    ("ways_out", .array(ways.map { $0.json(in: keyspace, commandLine(for: $0)) }))
  }

  /// Without NAME, `health` does not look for a saved token.
  private func commandLine(for way: WayOut) -> ([String]) -> String {
    { words in
      let named = source.map { words.replacing(["publish", "SOURCE"], with: ["publish", $0]) } ?? words
      return hint(verb: named + (way.command == .checkGroup && usesLogin ? ["--login"] : []))
    }
  }

  private var usesLogin: Bool { profile == nil && token?.isFile == true }

  /// Reports the failure of a verb.
  /// - Parameter printsJSON: `false` if the command has printed its result already.
  func exit(after error: any Error, in keyspace: KeyspaceName, printsJSON: Bool = true) -> ExitCode {
    if let code = error as? ExitCode { return code }
    var failure = ClientFailure(error)
    if failure.isNotVersioned {
      failure = failure.with(.publishFirstVersion, after: "keyspace \(keyspace) has no versions")
    }
    if let remedy = failure.remedy {
      failure = ClientFailure(failure.kind, "\(failure.problem); \(advice(remedy, in: keyspace))")
    }
    var connection = self
    if connection.keyspace?.name != keyspace {
      connection.keyspace = KeyspaceOptions()
      connection.keyspace?.given = keyspace.description
    }
    return Exit.because(of: failure, on: connection, json: json && printsJSON)
  }

  /// Shows the progress and the warnings of a verb's transfer.
  func observer(in keyspace: KeyspaceName) -> TerminalObserver {
    var observer = options.observer
    observer.wording = { advice($0, in: keyspace) }
    return observer
  }

  /// Words a remedy in the flags of the verbs.
  func advice(_ remedy: Remedy, in keyspace: KeyspaceName) -> String {
    func verb(_ words: String...) -> String { "`\(hint(verb: words))`" }
    let name = keyspace.description
    let log = repository.map { "`\($0.logCommand(for: keyspace))`" } ?? verb("version", "log", name)
    return switch remedy {
    case .listVersions: "\(log) lists the versions and channels"
    case .showChannel(let channel): "see \(verb("status", "\(name):\(channel)"))"
    case .chooseVersion: "add --to with a version from \(log)"
    case .approveVersion(let number): "add --if-version v\(number) to promote it anyway"
    case .publishFirstVersion: "\(verb("publish", "SOURCE", name)) creates one, unless it holds plain keys"
    case .deployMachine(let channel): "run \(verb("deploy", "\(name):\(channel)", "DEST")) on one"
    case .forgetSilentMachines:
      "\(verb("rollout", "forget", "--silent", "--in", name)) removes retired machines"
    case .usePublishingRole:
      "to publish or roll back, use the role operator, or a token from `streamdiff invite \(name) --publish`"
    case .waitForOtherPush, .waitForOtherPull: "run this command again when that has ended"
    case .repairDamage: "run `\(hint(["push", "SOURCE", "--repair"], in: keyspace))` with an intact copy"
    // A machine reports these to the server, where the flags of its connection would mislead.
    case .acceptLoss, .acceptDeletions, .useDeployment, .serveLink, .pullToFile, .restoreOwners:
      remedy.description
    }
  }
}
