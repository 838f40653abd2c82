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

  /// A command line for any other command that reaches the same group as this command.
  func hint(_ words: [String], in keyspace: KeyspaceName) -> String {
    let usesLogin = settings.profiles.isEmpty && Remotes.selected?.token?.isFile == true
    return hint(verb: words + ["--keyspace", "\(keyspace)"] + (usesLogin ? ["--login"] : []))
  }
}
