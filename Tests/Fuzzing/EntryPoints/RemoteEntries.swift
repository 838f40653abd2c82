import StreamDiffService

extension EntryPoints {
  /// The configuration file that defines the remotes of `--remote`.
  static let remotes = EntryPoint(
    "remotes", shape: .lines,
    dictionary: [
      "[", "]", "=", ",", ":", "\"", "#", "~/", "http://", "server", "keyspace", "cert", "key", "tls",
      "token",
    ]
    .map { Array($0.utf8) },
    seeds: {
      [
        "[prod]\nserver = a:1, [::1]:2\nkeyspace = site\nca = ca.crt\ncert = ~/c\nkey = \"/a b\"\n",
        "# comment\n[a]\nserver = a\ninsecure = true\n\n[b]\nserver = b\ntls = off\nzone = west\n",
      ].map { Array($0.utf8) }
    }
  ) { input, seen in
    let lines = input.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
    let file: RemotesFile
    do throws(RemotesFile.Problem) {
      file = try RemotesFile(parsing: input, directory: "/etc", home: "/home")
    } catch {
      try require((1...lines.count).contains(error.line), "the file has no line \(error.line)")
      try require(error.detail.utf8.allSatisfy { $0 >= 0x20 }, "the message has a control character")
      return seen.note(String(error.detail.suffix(16)))
    }
    seen.note(count: file.remotes.count)
    let windows = Array(lines.joined(separator: "\r\n".utf8))
    try require(
      (try? RemotesFile(parsing: windows, directory: "/etc", home: "/home")) == file,
      "CRLF changes the remotes")
    try require(Set(file.remotes.map(\.name)).count == file.remotes.count, "two remotes have one name")
    for remote in file.remotes {
      try require(!remote.servers.isEmpty || remote.tokenPath != nil, "\(remote.name) has no server")
      let paths = [remote.ca, remote.certificate, remote.key, remote.tokenPath].compactMap(\.self)
      try require(
        paths.allSatisfy { $0.utf8.first == UInt8(ascii: "/") }, "a path depends on the working directory")
    }
  }
}
