import Foundation
import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

/// The code of the `ObjectStoreError` that `body` throws, or `nil` if it succeeds.
func storeErrorCode<Value>(_ body: () async throws -> Value) async throws -> ObjectStoreError.Code? {
  do {
    _ = try await body()
    return nil
  } catch let error as ObjectStoreError {
    return error.code
  }
}

/// The contract of `ObjectStore`. The integration tests hold S3 and HTTP to it with real servers.
struct ObjectStoreTests {
  enum Kind: CaseIterable { case memory, directory }

  private let directory: TestDirectory

  init() throws { directory = try TestDirectory() }

  private func store(_ kind: Kind) throws -> any ObjectStore {
    kind == .memory ? MemoryStore() : try RepositoryAddress(directory.path + "/new/repository").open()
  }

  @Test("a get returns what was put, within the caller's bounds", arguments: Kind.allCases)
  func reads(kind: Kind) async throws {
    let store = try store(kind)
    #expect(try await storeErrorCode { try await store.get("objects/a", limit: 9) } == .missing)
    try await store.put("objects/a", [1, 2, 3, 4])
    try await store.put("objects/empty", [])
    #expect(try await store.get("objects/a", limit: 4).bytes == [1, 2, 3, 4])
    #expect(try await store.get("objects/empty", limit: 0).bytes == [])
    #expect(try await store.get("objects/a", range: 1..<4) == [2, 3, 4])
    #expect(try await storeErrorCode { try await store.get("objects/a", limit: 3) } == .tooLarge)
    #expect(try await storeErrorCode { try await store.get("objects/a", range: 2..<5) } == .truncated)
    #expect(try await storeErrorCode { try await store.get("objects/b", range: 0..<1) } == .missing)
    #expect(store.meter.counts.bytesWritten == 4)
  }

  @Test("a put whose condition fails changes nothing", arguments: Kind.allCases)
  func conditions(kind: Kind) async throws {
    let store = try store(kind)
    let first = try #require(try await store.put("head", [1], if: .absent))
    #expect(try await store.get("head", limit: 1, unless: first) == nil)
    #expect(try await storeErrorCode { try await store.put("head", [2], if: .absent) } == .preconditionFailed)
    let second = try await store.put("head", [3], if: .matching(first))
    #expect(
      try await storeErrorCode { try await store.put("head", [4], if: .matching(first)) }
        == .preconditionFailed)
    #expect(try await store.get("head", limit: 1, unless: first) == StoredObject(bytes: [3], tag: second))
    #expect(try await store.listAll() == [ListedObject(name: "head", size: 1)])
    #expect(try await store.honorsConditions())
  }

  @Test("of racing writers with the same tag, one wins", arguments: Kind.allCases)
  func race(kind: Kind) async throws {
    let store = try store(kind)
    let tag = try #require(try await store.put("head", [0], if: .absent))
    let winners = try await withThrowingTaskGroup(of: UInt8?.self) { group in
      for writer in UInt8(1)...8 {
        group.addTask {
          try await storeErrorCode { try await store.put("head", [writer], if: .matching(tag)) } == nil
            ? writer : nil
        }
      }
      return try await group.reduce(into: [UInt8]()) { if let winner = $1 { $0.append(winner) } }
    }
    #expect(try await store.get("head", limit: 1).bytes == winners)
  }

  @Test("a listing has every object below the prefix, until it is deleted", arguments: Kind.allCases)
  func listing(kind: Kind) async throws {
    let store = try store(kind)
    #expect(try await store.listAll().isEmpty)
    let names = (10..<22).map { "objects/\($0)" }
    try await withUploads(to: store) { uploader in
      for name in names + ["objects-2", "other/deep/x"] { try await uploader.add(name, [0]) }
    }
    #expect(try await store.listAll(prefix: "objects/").map(\.name) == names)
    #expect(try await store.listAll(prefix: "objects/2").map(\.name) == ["objects/20", "objects/21"])
    try await store.delete(names + ["objects/never"])
    #expect(try await store.listAll().map(\.name) == ["objects-2", "other/deep/x"])
  }

  @Test(
    "a name cannot leave the repository", arguments: Kind.allCases, ["../x", "/x", "a//b", "a/..", "", "a\0"])
  func names(kind: Kind, name: String) async throws {
    let store = try store(kind)
    #expect(try await storeErrorCode { try await store.put(name, [1]) } == .failed)
    #expect(try await storeErrorCode { try await store.delete(name) } == .failed)
  }

  @Test("the probe finds a store that ignores conditions, and survives a lost reply")
  func probe() async throws {
    #expect(try await !MemoryStore(ignoresConditions: true).honorsConditions())
    let refusing = MemoryStore().client {
      if $0.number == 5 { throw ObjectStoreError(.preconditionFailed, "") }
    }
    #expect(try await !refusing.honorsConditions())
    let client = MemoryStore().client(fault: .lostReply(2))
    #expect(try await client.honorsConditions())
    #expect(client.faultHappened && !client.requests.contains { $0.method == .delete })
  }

  @Test("uploads run in parallel up to the limit")
  func parallelUploads() async throws {
    let limit = StorageLimits.parallelUploads
    let gate = AsyncCondition((started: 0, isOpen: false))
    let store = MemoryStore().client { _ in
      gate.update { $0.started += 1 }
      await gate.wait { $0.isOpen ? () : nil }
    }
    try await withUploads(to: store) { uploader in
      for number in 0..<limit { try await uploader.add("\(number)", [0]) }
      await gate.wait { $0.started == limit ? () : nil }
      // An add that has to wait notices its cancellation. One that finds a free slot does not.
      let extra = Task { try await uploader.add("extra", [0]) }
      extra.cancel()
      await #expect(throws: CancellationError.self) { try await extra.value }
      gate.update { $0.isOpen = true }
    }
    #expect(store.objects.count == limit)
  }

  @Test("a failed upload fails the call", arguments: [1, 5, 10])
  func failedUpload(request: Int) async throws {
    let store = MemoryStore().client(fault: .killBefore(request))
    await #expect(throws: MemoryStore.Killed.self) {
      try await withUploads(to: store) { uploader in
        for number in 0..<10 { try await uploader.add("\(number)", [0]) }
      }
    }
  }

  @Test("a directory lists and deletes an upload only after its writer has ended")
  func leftovers() async throws {
    let address = try RepositoryAddress(directory.path)
    let store = try address.open()
    let upload = try ObjectFiles(address: address, root: directory.path).stage([1, 2], for: "objects/a")
    try await store.delete(upload.name)
    #expect(try await store.listAll().isEmpty)
    flock(upload.file.descriptor, LOCK_UN)
    #expect(try await store.listAll() == [ListedObject(name: upload.name, size: 2)])
    #expect(ObjectName.isLeftover(upload.name))
    try await store.delete(upload.name)
    #expect(try await store.listAll().isEmpty)
  }

  @Test("each head in a directory has a later second than the last, so that a web server's tag changes")
  func headTimes() async throws {
    let store = try RepositoryAddress(directory.path).open()
    var seconds: [Int] = []
    for content in UInt8(0)..<4 {
      try await store.put("head", [content])
      var status = stat()
      try #require(stat(directory.path + "/head", &status) == 0)
      seconds.append(status.st_mtim.tv_sec)
    }
    #expect(zip(seconds, seconds.dropFirst()).allSatisfy(<))
  }

  @Test("a FIFO in a directory does not block a reader, and a listing follows no link")
  func specialFiles() async throws {
    try #require(mkfifo(directory.path + "/head", 0o600) == 0 && symlink(".", directory.path + "/loop") == 0)
    let store = try RepositoryAddress(directory.path).open()
    #expect(try await storeErrorCode { try await store.get("head", limit: 9) } == .missing)
    #expect(try await store.listAll().isEmpty)
  }

  @Test(
    "an address is parsed and normalized",
    arguments: [
      ("s3://b", RepositoryAddress.Location.s3(bucket: "b", prefix: "")),
      ("S3://b/a b/100%//", .s3(bucket: "b", prefix: "a b/100%")),
      ("https://[::1]:8443/a b/%41/", .web("https://[::1]:8443/a%20b/%41")),
      ("http://[::1]", .web("http://[::1]")), ("file:///srv/a%20b/", .directory("/srv/a b")),
      ("backups/", .directory("backups")), ("/", .directory("/")), ("a:b", .directory("a:b")),
    ])
  func addresses(text: String, location: RepositoryAddress.Location) throws {
    #expect(try RepositoryAddress(text).location == location)
  }

  @Test(
    "a malformed address is refused without repeating it",
    arguments: [
      "", "s3://", "s3:/b", "s3://key:hunter2@b/p", "s3://b//p", "s3://b/../p", "https://u:hunter2@h/",
      "https://u:hunter2/x@h/", "https://h/p?token=hunter2", "http://h:99999", "http://:80",
      "ftp://u:hunter2@h",
      "file://host/p", "file:///%zz",
    ])
  func malformedAddresses(text: String) {
    let failure = #expect(throws: ClientFailure.self) { try RepositoryAddress(text) }
    #expect(failure?.detail.contains("hunter2") == false)
  }
}
