import StreamDiffCore

extension EntryPoints {
  /// `roles.conf`, which operators write, the identities that nodes forward, pasted tokens, and the variables that name a proxy.
  static let access = [
    rolesFile, forwardedIdentity, accessToken, proxyVariables, addressList, tokenRecord, memberKeys,
  ]

  static let accessToken = EntryPoint(
    "access-token", shape: .lines,
    dictionary: ["sdtoken1", "sdtoken2", "AAAA", "////", "\\n", "> ", "=\r\n"].map { Array($0.utf8) },
    seeds: {
      (1...3).compactMap { count in
        AccessToken(
          servers: ["a:1", "b:2"], certificate: [1], key: [2, 3],
          authorities: Array(repeating: [4, 5], count: count))
      }.map { Array($0.text.utf8) }
    }
  ) { input, seen in
    let token: AccessToken
    do throws(AccessToken.Fault) { token = try AccessToken(in: input) } catch {
      return seen.note(error.description)
    }
    seen.note(count: token.authorities.count)
    let quoted = token.text.utf8.flatMap { [$0] + "\r\n> ".utf8 }
    try require((try? AccessToken(in: quoted)) == token, "wrapping changes the token")
    try require((try? AccessToken(in: Array(token.text.utf8.dropLast()))) == nil, "a cut token is accepted")
  }

  static let addressList = EntryPoint(
    "address-list", shape: .lines, dictionary: [" ", "\n", ":7400", "[::1]"].map { Array($0.utf8) },
    seeds: { ["\(GroupID(high: 1, low: 2)) a:1 b:2", "a:1\nb:2\n"].map { Array($0.utf8) } }
  ) { input, seen in
    let announcement = Announcement(value: input)
    seen.note(count: announcement.addresses.count)
    try require(Announcement(value: announcement.value) == announcement, "storing changes the announcement")
    guard let list = AddressList(file: input) ?? AddressList(text: String(decoding: input, as: UTF8.self))
    else {
      return seen.note("malformed")
    }
    seen.note(count: list.addresses.count)
    try require(AddressList(file: list.file) == list, "saving changes the list")
  }

  static let proxyVariables = EntryPoint(
    "proxy-variables", shape: .lines,
    dictionary: ["://", "@", ":", "%4", "/", "[", "]", ",", "*.", "::", "/129"].map { Array($0.utf8) },
    seeds: {
      ["http://ci:p%40ss@proxy:3128/", "[::2]:80", ".a.test:7400, 10.0.0.0/8,fd00::/8"].map { Array($0.utf8) }
    }
  ) { input, seen in
    let text = String(decoding: input, as: UTF8.self)
    guard let settings = ProxySettings(environment: { _ in text }) else { return seen.note("unset") }
    seen.note(count: ["b.a.test", "10.1.2.3", "fd00::1"].count { settings.applies(to: $0, port: 7400) })
    try require(!settings.applies(to: "127.0.0.1", port: 7400), "loopback is proxied")
    guard let proxy = settings.proxy else { return seen.note("malformed") }
    let printed = HTTPProxy("\(proxy)")
    try require(
      printed?.host == proxy.host && printed?.authorization == nil, "the proxy is printed as \(proxy)")
  }

  static let rolesFile = EntryPoint(
    "roles-file", shape: .lines, dictionary: AccessSamples.words, seeds: { AccessSamples.files }
  ) { input, seen in
    let lines = input.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
    let file: RolesFile
    do throws(RolesFile.Problem) {
      file = try RolesFile(input)
    } catch {
      try require(1...lines.count ~= error.line, "line \(error.line) of \(lines.count)")
      try require(error.detail.utf8.allSatisfy { $0 >= 0x20 }, "the message has a control character")
      return seen.note(String(error.detail.suffix(16)))
    }
    seen.note(count: file.count)
    let windows = try? RolesFile(Array(lines.joined(separator: "\r\n".utf8)))
    try require(windows == file, "CRLF changes the rules")
    let pasted = try? RolesFile(input.flatMap { $0 == UInt8(ascii: " ") ? Array("\u{a0}".utf8) : [$0] })
    try require(pasted == file, "no-break spaces change the rules")
    let tidy = ConfigurationText.tidied(input)
    try require(ConfigurationText.tidied(tidy) == tidy, "tidied text is not tidy")
    // The first line stays, because it may have a byte order mark.
    let reordered = try? RolesFile(
      Array(([lines[0]] + lines.dropFirst().reversed()).joined(separator: "\n".utf8)))
    let locked = try? RolesFile(input + Array("\ndeny = *".utf8))
    for identity in AccessSamples.identities {
      let rights = file.rights(of: identity)
      seen.note(rights.description)
      try require(
        reordered?.rights(of: identity) == rights, "the order of lines changes the rights of \(identity)")
      try require(
        locked.map { Rights().covers($0.rights(of: identity)) } == true, "deny leaves \(identity) a role")
    }
  }

  static let forwardedIdentity = EntryPoint(
    "forwarded-identity", shape: .lines, dictionary: AccessSamples.words,
    seeds: { AccessSamples.identities.map(\.encoded) }
  ) { input, seen in
    guard let identity = CallerIdentity(encoded: input) else { return seen.note("malformed") }
    seen.note(count: identity.names.count)
    try require(CallerIdentity(encoded: identity.encoded) == identity, "forwarding changes the identity")
  }
}

private enum AccessSamples {
  static let words = [
    "reader", "writer", "operator", "node", "deny", " = ", ",", "*", "\"", "#", "CN=", "DNS:", "IP:", "URI:",
    "::1", "\u{a0}", "\u{200b}", "\u{2028}", "\u{201c}", "\u{308}",
  ].map { Array($0.utf8) }

  static let files = [
    "operator = alice, \"CN=Site Reliability\"\nwriter photos, docs = spiffe://corp/*\ndeny = bob # left\n",
    "\u{feff}# members\r\nnode = DNS:*.db.test, IP:::1\r\nreader = *\r\n",
    "# streamdiff setup abc serial 3 pending 5f0c29ab\nreader site = CN=token-web-5f0c29ab\n",
  ].map { Array($0.utf8) }

  static let identities = [
    CallerIdentity(names: [.init(.common, "alice".utf8)], role: .writer),
    CallerIdentity(names: [.init(.uri, "spiffe://corp/job".utf8)], role: nil),
    CallerIdentity(names: [.init(.dns, "a.db.test".utf8), .init(.ip, "::1".utf8)], role: .node),
  ]
}
