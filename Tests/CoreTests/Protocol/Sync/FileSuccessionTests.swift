import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct FileSuccessionTests {
  private static func file(_ path: String, _ size: UInt64 = 1000, pieces: Int = 1) -> FileSuccession.File {
    FileSuccession.File(path: Array(path.utf8), size: size, pieces: pieces)
  }

  private static func pairCount(_ old: String, _ new: String) -> Int {
    FileSuccession.pairs(of: [file(old)], among: [file(new)]).count
  }

  @Test(
    "paths that differ only in numbers or a hash pair",
    arguments: [
      ("checkpoint-500/model.safetensors", "checkpoint-1000/model.safetensors"),
      ("global_step99999/e10.pt", "global_step100000/e10000.pt"),
      ("app-1.0.jar", "app-1.1.jar"),
      ("app-1.9.jar", "app-1.10.2.jar"),
      ("dump-2026-01-31.sql", "dump-2026-02-01.sql"),
      ("model-00001-of-00002.bin", "model-00001-of-00003.bin"),
      ("app.3f9a1c.js", "app.77be02.js"),
      ("app.123456.js", "app.fedcba.js"),
      ("v1/a-3f9a1c.js", "v2/a-123456.js"),
      ("assets/index-BxK3_f9a.js", "assets/index-DiwrgTda.js"),
      ("assets/index--a_QzkLp.js.map", "assets/index-2TZQ7XKJ.js.map"),
      ("_nuxt/BxK3_f9a.js", "_nuxt/C-9dQWe1.js"),
      (
        "snapshots/12040accade4e8a0f71eabdb258fecc2e7e948be/w",
        "snapshots/714eb0fa89d2f80546fda750413ed43d93601a13/w"
      ),
      ("550e8400-e29b-41d4-a716-446655440000/w", "0b7f3c1e-9999-4abc-bdef-a46655440abc/w"),
      ("store/0c7z9k2mxq4w8r5n1h6v3j0y7b2g9s4p-tool", "store/w3n8q1z6r0k5x9m2v7h4y1j8p3s6g0lb-tool"),
    ])
  func similarNames(old: String, new: String) {
    #expect(Self.pairCount(old, new) == 1)
    #expect(Self.pairCount(new, old) == 1)
    #expect(FileSuccession.namesakes(of: [Array(old.utf8)], among: [Array(new.utf8)]).count == 1)
  }

  @Test(
    "paths that differ in a word do not pair",
    arguments: [
      ("checkpoint-500/model.bin", "checkpoint-500/optimizer.bin"),
      ("train-1/data", "test-1/data"),
      ("model-bf16.bin", "model-fp16.bin"),
      ("app-1.0.jar", "app-1.0.war"),
      ("app.js", "app-1.js"),
      ("1/2/file", "1/file"),
      ("data-train_01.bin", "data-valid_01.bin"),
      ("index-settings.js", "index-checkout.js"),
      ("model-resnet50.pt", "model-convnet2.pt"),
      ("NavItems.js", "UserList.js"),
      ("IMG_1234.jpg", "DSC_5678.jpg"),
      ("CustomerInvoiceArchive.db", "SupplierContractArchive.db"),
      ("Übung-1", "Ärger-1"),
    ])
  func differentNames(old: String, new: String) {
    #expect(Self.pairCount(old, new) == 0)
    #expect(FileSuccession.namesakes(of: [Array(old.utf8)], among: [Array(new.utf8)]).isEmpty)
  }

  @Test(
    "a release pairs more than a push, and a single file needs a related name",
    arguments: [
      ("app-2.0rc1.jar", "app-2.0.jar", true, true), ("tzdata2025a", "tzdata2025b", true, true),
      ("app-1.0-beta/bin/app", "app-1.0/bin/app", true, true), ("a-1.0.dev3/x", "a-1.0b1/x", true, true),
      ("js/index.BvDSY1aH.js", "js/Mraktzjd.js", false, true), ("app.jar", "backup.jar", false, true),
      ("js/one.js", "lib/two.js", false, false), ("one.js", "two.css", false, false),
      ("server", "client", false, false), ("v1.c", "v1.h", false, false),
    ])
  func scopes(old: String, new: String, asOneFile: Bool, inDirectory: Bool) {
    func isPaired(in scope: FileSuccession.Scope) -> Bool {
      let isPaired = !FileSuccession.pairs(of: [Self.file(old)], among: [Self.file(new)], in: scope).isEmpty
      #expect(
        FileSuccession.candidates(of: [Array(old.utf8)], among: [Array(new.utf8)], in: scope) == [isPaired])
      return isPaired
    }
    #expect(!isPaired(in: .push))
    #expect(isPaired(in: .releaseOfOneFile) == asOneFile)
    #expect(isPaired(in: .release) == inDirectory)
  }

  @Test("the small files of a build do not pass for all of it")
  func partOfABuild() {
    let old = [Self.file("one.js"), Self.file("two.js"), Self.file("main.js", 5000)]
    let new = [Self.file("six.js"), Self.file("ten.js"), Self.file("core.js", 5000)]
    #expect(FileSuccession.pairs(of: old, among: new, in: .release).count == 3)
    #expect(FileSuccession.pairs(of: old, among: Array(new.prefix(2)), in: .release).isEmpty)
  }

  @Test("nearly all hashes of a bundler are recognized")
  func bundlerHashes() {
    var random = SplitMix64(seed: 1)
    let alphabet = Array("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_")
    let found = (0..<1000).count { _ in
      let hash = String((0..<8).map { _ in alphabet[.random(in: alphabet.indices, using: &random)] })
      return Self.pairCount("index-BxK3_f9a.js", "index-\(hash).js") == 1
    }
    #expect(found >= 960)
  }

  @Test(
    "files pair one to one, if their sizes are similar",
    arguments: [
      ([1000], [1000], 1), ([1000], [800], 1), ([1000], [2000], 1),
      ([1000], [790], 0), ([1000], [500], 0), ([1000], [0], 0), ([0], [0], 0), ([1000], [3000], 0),
      ([1000, 1000, 1000], [1000], 1), ([1000, 1000, 1000], [3000], 0),
      ([900, 900], [600, 600, 600], 2), ([600, 600, 600], [900, 900], 2),
      ([900, 900], [450, 450, 450, 450], 2),
      ([900, 900], [600, 600], 0), ([900, 900], [600, 600, 1], 0),
      ([10, 1000, 100], [100, 10, 1000], 3), ([.max], [.max], 1),
    ] as [([UInt64], [UInt64], Int)])
  func sizes(old: [UInt64], new: [UInt64], pairs: Int) {
    let deleted = old.enumerated().map { Self.file("step-1/shard-\($0)", $1) }
    let added = new.enumerated().map { Self.file("step-2/shard-\($0)", $1) }
    #expect(FileSuccession.pairs(of: deleted, among: added).count == pairs)
  }

  @Test("a file that was allocated but not filled succeeds nothing")
  func unfilled() {
    let old = [Self.file("step-1", 8 << 20, pieces: 1000)]
    #expect(FileSuccession.pairs(of: old, among: [Self.file("step-2", 8 << 20, pieces: 1)]).isEmpty)
    #expect(FileSuccession.pairs(of: old, among: [Self.file("step-2", 8 << 20, pieces: 900)]).count == 1)
  }

  @Test("no file pairs twice, and every pair has one kind and similar sizes", arguments: 0..<100)
  func laws(seed: Int) {
    var random = SplitMix64(seed: seed)
    func files() -> [FileSuccession.File] {
      (0..<Int.random(in: 0...30, using: &random)).map { _ in
        let kind = ["model", "index", "state"][.random(in: 0..<3, using: &random)]
        let tag = String(random.next() >> 40, radix: Bool.random(using: &random) ? 10 : 16)
        return Self.file("\(kind).\(tag)", .random(in: 0...40, using: &random))
      }
    }
    let (old, new) = (files(), files())
    let pairs = FileSuccession.pairs(of: old, among: new)
    #expect(Set(pairs.map(\.old)).count == pairs.count && Set(pairs.map(\.new)).count == pairs.count)
    let namesakes = FileSuccession.namesakes(of: old.map(\.path), among: new.map(\.path))
    #expect(Set(pairs.map(\.old)).isSubset(of: namesakes.map(\.old)))
    for (before, after) in pairs.map({ (old[$0.old], new[$0.new]) }) {
      #expect(before.path.prefix(5) == after.path.prefix(5))
      #expect(after.size > 0 && 20 * after.size >= 9 * before.size && 4 * after.size <= 9 * before.size)
    }
    let next = old.map { FileSuccession.File(path: Array("2/".utf8) + $0.path, size: $0.size, pieces: 1) }
    let former = old.map { FileSuccession.File(path: Array("1/".utf8) + $0.path, size: $0.size, pieces: 1) }
    #expect(
      FileSuccession.pairs(of: former, among: next.shuffled(using: &random)).count
        == old.count { $0.size > 0 })
  }

  @Test("any bytes have a stem that is no longer than they are", arguments: PathStem.allCases)
  func arbitraryPaths(stem: PathStem) {
    var random = SplitMix64(seed: stem.rawValue)
    let alphabet = Array("aAfZ09-_./".utf8) + [0xff]
    for length in 0..<200 {
      let path = (0..<length).map { _ in alphabet[.random(in: alphabet.indices, using: &random)] }
      #expect(stem.of(path).count <= length)
      #expect(stem.of(path).count { $0 == UInt8(ascii: "/") } == path.count { $0 == UInt8(ascii: "/") })
    }
  }

  @Test("a new file with half of the pieces accounts for one deleted file")
  func editedCopies() {
    func pieces(_ numbers: Range<Int>) -> ArraySlice<ContentID> {
      numbers.map { ContentID(SHA256.digest(Array("\($0)".utf8)), isPage: false) }.sorted()[...]
    }
    var copies = EditedCopies(among: [pieces(0..<20), pieces(100..<400), []].map(EditedCopies.Sample.init))
    #expect(copies.takeCopy(of: pieces(11..<31)) == nil)
    #expect(copies.takeCopy(of: pieces(0..<41)) == nil)
    #expect(copies.takeCopy(of: pieces(10..<30)) == 0)
    #expect(copies.takeCopy(of: pieces(0..<20)) == nil)
    #expect(copies.takeCopy(of: pieces(100..<130)) == nil)
    #expect(copies.takeCopy(of: pieces(105..<405)) == 1)
  }

  @Test("the newest version outlives a push by `keep` or by a tag")
  func retention() {
    func retains(keep: Int, tags: [String] = [], former: [String] = [], tagged: Int = 0) -> Bool {
      var log = VersionLog()
      log.keep = keep
      log.versions = (0...tagged).map {
        VersionLog.Version(number: UInt64(100 - $0), root: SHA256.digest([]))
      }
      for index in log.versions.indices { log.versions[index].tags = index == 0 ? tags : ["t\(index)"] }
      log.versions[0].formerTags = former
      return log.retainsHead
    }
    #expect(!VersionLog().retainsHead)
    #expect(retains(keep: 2) && !retains(keep: 1))
    #expect(retains(keep: 1, tags: ["stable"]) && retains(keep: 1, former: ["stable"]))
    #expect(retains(keep: 10, tagged: 98) && !retains(keep: 10, tagged: 99))
  }
}
