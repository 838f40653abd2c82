import StreamDiffCore
import StreamDiffStores

extension EntryPoints {
  /// The control record with the nodes of a Redis Cluster.
  static let clusterNodes = EntryPoint(
    "cluster-nodes", shape: .lines, dictionary: [" ", ":", "[", "]"].map { Array($0.utf8) },
    seeds: { [Array("07c3 10.0.0.1:6379\n67ed [::1]:7000\n".utf8)] }
  ) { input, seen in
    let nodes = ClusterNodes(decoding: input)
    seen.note(count: nodes.addresses.count)
    try require(ClusterNodes(decoding: nodes.encode()) == nodes, "the nodes are not read back")
  }

  /// A pattern of `migrate --exclude` in the first line, and keys in the others.
  static let keyPattern = EntryPoint(
    "key-pattern", shape: .lines, dictionary: ["*", "?", "[", "[^", "]", "-", "\\"].map { Array($0.utf8) },
    seeds: { ["user:*:token\nuser:1:token\nuser:\n", "[^a-c]?\\*\ndx*\n"].map { Array($0.utf8) } }
  ) { input, seen in
    let lines = input.split(separator: UInt8(ascii: "\n")).map { Array($0) }
    let pattern: KeyPattern
    do throws(KeyPattern.Problem) {
      pattern = try KeyPattern(lines.first ?? [])
    } catch {
      try require(error.description.utf8.allSatisfy { $0 >= 0x20 }, "the message has a control character")
      return seen.note(String(error.description.suffix(16)))
    }
    let wider = try? KeyPattern([UInt8(ascii: "*")] + pattern.bytes + [UInt8(ascii: "*")])
    let matching = lines.filter(pattern.matches)
    seen.note(count: matching.count)
    for key in matching {
      try require(key.starts(with: pattern.literalPrefix), "a match lacks the literal prefix")
      try require(wider?.matches(key + key + key) != false, "stars around a pattern lose a match")
    }
  }

  /// The file of `--store-credentials`, and the store addresses in it.
  static let storeCredentials = EntryPoint(
    "store-credentials", shape: .lines,
    dictionary: [
      "[", "]", "etcds://", "redis://", ",", ":", "/0", "@", "=", "\"", "#", "cert", "key", "+sentinel",
    ].map {
      Array($0.utf8)
    },
    seeds: {
      [
        "user = a\npassword = \" b \"\n", "[etcd://a,[::1]:1]\nca = ca\ncert = /c\nkey = k\n",
        "# comment\n[rediss://a/0]\ninsecure = true\n", "[redis://a/12]\nuser = b\n",
        "[redis+sentinel://a,b:1/main/0]\nsentinel-password = s\n",
      ].map { Array($0.utf8) }
    }
  ) { input, seen in
    let lines = input.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
    let credentials: StoreCredentials
    do throws(StoreError) {
      credentials = try StoreCredentials(parsing: input, path: "file")
    } catch {
      try require(error.detail.utf8.allSatisfy { $0 >= 0x20 }, "the message has a control character")
      return seen.note(String(error.detail.suffix(16)))
    }
    seen.note(count: lines.count)
    let windows = try? StoreCredentials(parsing: Array(lines.joined(separator: "\r\n".utf8)), path: "file")
    try require(windows?.fallback == credentials.fallback, "CRLF changes the settings")
    for line in lines {
      guard let address = try? StoreAddress(String(decoding: line.dropFirst().dropLast(), as: UTF8.self))
      else { continue }
      try require((try? StoreAddress(address.description)) == address, "\(address) is not read back")
      try require(windows?.login(for: address) == credentials.login(for: address), "CRLF changes a section")
    }
  }
}
