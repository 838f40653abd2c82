import NIOCore
import StreamDiffCore
import StreamDiffService
import StreamDiffStores
import Testing

@Suite("Parts of the store drivers that need no server")
struct StoreDriverTests {
  @Test("a section's password goes only to the hosts that it lists, and not in cleartext if it names TLS")
  func sections() throws {
    let text = "password=any\n[etcd://a,b:1]\npassword = \" x \"\nca=ca.crt\n[rediss://a]\npassword=y"
    let credentials = try StoreCredentials(parsing: Array(text.utf8), path: "/etc/stores")
    for (address, password) in [
      ("etcd://a:2379", " x "), ("etcds://b:1,a", " x "), ("etcd://a,c", "any"), ("redis://b:1", "any"),
      ("valkeys://a/0", "y"), ("redis://a", "any"),
    ] {
      #expect(credentials.login(for: try StoreAddress(address)).password == password, "\(address)")
    }
    #expect(credentials.login(for: try StoreAddress("etcd://a")).ca == "/etc/ca.crt")
  }

  @Test(
    "an error names the line, and does not quote it",
    arguments: [
      "hunter2", "hunter2 = x", "insecure = hunter2", "[redis://:hunter2@a]", "[redis://a:hunter2]",
      "# note\rpassword = hunter2", "password = hunter2\u{200b}", "user = hunter2 # note",
    ])
  func faultyLine(line: String) throws {
    let error = try #require(throws: StoreError.self) {
      try StoreCredentials(parsing: Array("# comment\n\(line)".utf8), path: "stores")
    }
    #expect(error.detail.hasPrefix("stores, line 2: ") && !error.detail.contains("hunter2"))
  }

  @Test("pasted spaces around a value are dropped, and the value itself stays exact")
  func pastedSpaces() throws {
    let text = "\u{a0}user\u{a0}=\u{a0}app\u{a0}\r\npassword =\u{202f}a\u{a0}b #=c\ninsecure = True"
    let login = try StoreCredentials(parsing: Array(text.utf8), path: "stores").fallback
    #expect(login.user == "app" && login.password == "a\u{a0}b #=c" && login.allowsCleartext)
  }

  @Test("a second section for the same store is refused")
  func repeatedSection() {
    let error = #expect(throws: StoreError.self) {
      try StoreCredentials(parsing: Array("[redis://a]\n[valkey://a:6379]".utf8), path: "stores")
    }
    #expect(error?.detail.hasPrefix("stores, line 2: an earlier section") == true)
  }

  @Test("the patterns for a prefix exclude exactly the keys that depart from it")
  func prefixPatterns() throws {
    let alphabet = Array("//ab*?[]!^-\\ ".utf8)
    var random = SplitMix64(seed: 1)
    func word() -> [UInt8] {
      (0..<Int.random(in: 0...5, using: &random)).map { _ in alphabet.randomElement(using: &random)! }
    }
    for _ in 0..<500 {
      let prefix = word()
      let exclusions = try Exclusions(sent: Exclusions.patterns(outside: prefix))
      #expect(!exclusions.contains(prefix + word()), "\(printable(prefix))")
      let other = prefix.prefix(.random(in: 0...5, using: &random)) + word() + [0xff]
      #expect(
        exclusions.contains(other) != other.starts(with: prefix), "\(printable(prefix)), \(printable(other))")
    }
  }

  @Test("every slot has a hash tag")
  func tags() {
    #expect(SlotMap.clusterSlot(of: Array("123456789".utf8)) == 0x31c3)
    #expect(SlotMap.tag(for: 0) == Array("{3560}".utf8))
    #expect(
      (0..<SlotMap.clusterSlots).allSatisfy { SlotMap.clusterSlot(of: [1] + SlotMap.tag(for: $0)) == $0 })
  }

  @Test("a slot map with a hole or an overlap is refused", arguments: [99, 100, 101])
  func coverage(secondStart: Int) {
    let ranges = [secondStart...16383, 0...99].map { range in
      RedisReply.array([
        .integer(range.lowerBound), .integer(range.upperBound), .array([.null, .integer(range.upperBound)]),
      ])
    }
    let map = try? SlotMap(.array(ranges), from: ServerAddress(host: "::1", port: 1))
    #expect(map?.primary(of: 100).description == (secondStart == 100 ? "[::1]:16383" : nil))
  }

  @Test("replies do not depend on where the stream is split")
  func splitReplies() throws {
    let bytes = Array("*3\r\n$2\r\n\r\n\r\n$-1\r\n*0\r\n:-2\r\n-ASK 1\r\n".utf8)
    for split in 0...bytes.count {
      var parser = RedisParser()
      var replies = try parser.parse(ByteBuffer(bytes: bytes[..<split]))
      replies += try parser.parse(ByteBuffer(bytes: bytes[split...]))
      #expect(replies == [.array([.string([13, 10]), .null, .array([])]), .integer(-2), .error("ASK 1")])
    }
  }

  @Test("a reply may have seven levels of arrays", arguments: [7, 8, 1_000_000])
  func nestedReply(depth: Int) {
    var parser = RedisParser()
    let replies = try? parser.parse(ByteBuffer(string: String(repeating: "*1\r\n", count: depth) + ":1\r\n"))
    #expect(replies?.count == (depth == 7 ? 1 : nil))
  }

  @Test("a key that changes while it is read is queued again, behind the keys that were not read")
  func requeue() async throws {
    let queue = ChangeQueue()
    queue.add([[1], [2], [1], [3]])
    _ = try await queue.take(atMost: 2) { keys in
      queue.add(keys)
      return [StoreRecord(key: keys[0], content: .absent)]
    }
    let rest = try await queue.take(atMost: 9) { $0.map { StoreRecord(key: $0, content: .absent) } }
    #expect(rest.map(\.key) == [[2], [3], [1]])
  }

  @Test("a full queue reports a gap")
  func overflow() async {
    let queue = ChangeQueue(maximumBytes: 1000)
    queue.add((0..<100).map { [UInt8($0)] })
    let error = await #expect(throws: StoreError.self) { try await queue.take(atMost: 1) { _ in [] } }
    #expect(error?.code == .gap)
  }
}
