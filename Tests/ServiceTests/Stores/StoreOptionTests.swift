import StreamDiffCore
import StreamDiffStores
import Testing

@Suite("Databases, patterns and clocks of stores")
struct StoreOptionTests {
  @Test(
    "an address names a database, and leaves out database 0",
    arguments: [
      ("redis://a/2", 2, "redis://a:6379/2"), ("valkeys://a:1/015/", 15, "rediss://a:1/15"),
      ("redis://a/0", 0, "redis://a:6379"), ("redis+sentinel://a/7/2", 2, "redis+sentinel://a:26379/7/2"),
      ("redis+sentinel://a/7", 0, "redis+sentinel://a:26379/7"),
    ])
  func database(text: String, database: Int, description: String) throws {
    let address = try StoreAddress(text)
    #expect(address.database == database && address.description == description)
  }

  @Test(
    "any other path is refused",
    arguments: [
      "redis://a/-1", "redis://a/+1", "redis://a/1/2", "redis://a/٢", "redis://a/4294967296", "etcd://a/0",
      "redis+sentinel://a/main/x",
    ])
  func otherPath(text: String) { #expect(throws: StoreError.self) { try StoreAddress(text) } }

  @Test("a database's own section comes first, and applies to no other")
  func sections() throws {
    let text = "password=any\n[redis://a]\npassword=a\n[redis://a/2]\npassword=a2\n[redis://b/2]\npassword=b2"
    let credentials = try StoreCredentials(parsing: Array(text.utf8), path: "stores")
    for (address, password) in [("a", "a"), ("a/2", "a2"), ("a/3", "a"), ("b/2", "b2"), ("b", "any")] {
      #expect(
        credentials.login(for: try StoreAddress("redis://\(address)")).password == password, "\(address)")
    }
  }

  @Test(
    "the round trip is not counted as skew, and the worst primary is",
    arguments: [
      ([12_000], 0, false), ([16_000], 1000, false), ([16_001], 1001, true), ([8000], -2000, true),
      ([7000, 12_000, 17_000], -3000, true),
    ] as [([UInt64], Int, Bool)])
  func skew(times: [UInt64], milliseconds: Int, isReported: Bool) throws {
    let clock = StoreClock(
      times: times.map { KeyDeadline(clamping: $0) }, asked: KeyDeadline(clamping: 10_000),
      answered: KeyDeadline(clamping: 15_000))
    #expect(clock.skew == .milliseconds(milliseconds))
    #expect((clock.skewProblem(of: try StoreAddress("redis://a")) != nil) == isReported)
  }

  @Test("a scope without deadlines refuses to write one, before it connects", arguments: ["redis", "etcd"])
  func noImmortalCopy(scheme: String) async throws {
    let store = try StoreAddress("\(scheme)://127.0.0.1:1").open(
      scope: StoreScope(prefix: []), credentials: StoreCredentials(file: nil))
    await store.close()
    for change in [StoreWrite.Change.put(value: [], deadline: .latest), .deadline(nil)] {
      let error = await #expect(throws: StoreError.self) {
        try await store.write([StoreWrite(key: [1], change: change)])
      }
      #expect(error?.detail.contains("--ttl") == true)
    }
  }
}
