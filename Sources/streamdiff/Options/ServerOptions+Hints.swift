import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

extension ServerOptions {
  /// The flags that the user has given for the connection.
  func arguments() -> [String] {
    var list = ArgumentList()
    list.add("--server", server)
    list.add("--remote", remote)
    list.add("--token-file", tokenFile)
    list.add("--login", if: login)
    list.add("--zone", zone)
    list.add("--insecure", if: insecure)
    list.add("--tls-cert", security.tlsCert)
    list.add("--tls-key", security.tlsKey)
    list.add("--tls-ca", security.tlsCa)
    list.add("--tls", security.tls)
    return list.words
  }

  /// A command line for `publish`, `deploy` or `rollback` that reaches the same group as this command.
  func hint(verb words: [String]) -> String {
    let wasPasted = settings.profiles.isEmpty && Remotes.selected?.token?.isFile == false
    return shellCommandLine(["streamdiff"] + words + arguments() + (wasPasted ? ["--token-file", "-"] : []))
  }

  /// Reports the failure of `publish` or `rollback`. A server's advice lacks the flags that its commands need here.
  func exit(after error: any Error, in keyspace: KeyspaceName) -> ExitCode {
    let failure = ClientFailure(error)
    var completed = failure.detail
      .replacing("`streamdiff version log`", with: "`\(hint(["version", "log"], in: keyspace))`")
      .replacing("`streamdiff version tag ", with: "`\(hint(["version", "tag"], in: keyspace)) ")
    if failure.isChangeDenied {
      completed +=
        "; to publish or roll back, use the role operator, or a token from `streamdiff invite \(keyspace) --publish`"
    }
    return Exit.because(
      of: completed == failure.detail ? error : ClientFailure(failure.kind, completed), json: json)
  }

  /// A command line for any other command that reaches the same group as this command.
  func hint(_ words: [String], in keyspace: KeyspaceName) -> String {
    let usesLogin = settings.profiles.isEmpty && Remotes.selected?.token?.isFile == true
    return hint(verb: words + ["--keyspace", "\(keyspace)"] + (usesLogin ? ["--login"] : []))
  }
}
