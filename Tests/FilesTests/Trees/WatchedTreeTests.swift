import Foundation
import Glibc
import Simulator
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffFiles

@Suite struct WatchedTreeTests {
  /// Makes random changes in a small name space, so that they collide. Calls that fail change nothing.
  private struct Editor {
    static let names = ["a", "a!", "b", "c.tmp", "skip"]

    let root: String
    /// Takes what is moved out of the tree, and gives it back later.
    let outside: String
    var random: SplitMix64
    var makesHardLinks = true

    mutating func path() -> String {
      var path = root
      while true {
        path += "/" + Self.names.randomElement(using: &random)!
        var status = stat()
        let isDirectory = lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFDIR
        if !isDirectory || Int.random(in: 0..<3, using: &random) == 0 { return path }
      }
    }

    mutating func write(_ path: String, _ flags: Int32) {
      let descriptor = open(path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_NONBLOCK | flags, 0o644)
      guard descriptor >= 0 else { return }
      let text = "\(random.next())"
      _ = Glibc.write(descriptor, text, text.utf8.count)
      close(descriptor)
    }

    mutating func edit() {
      let target = path()
      switch Int.random(in: 0..<14, using: &random) {
      case 0: write(target, O_TRUNC)
      case 1: write(target, O_APPEND)
      case 2, 3:
        mkdir(target, 0o755)
        mkdir(target + "/a", 0o755)
        write(target + "/a/b", O_TRUNC)
      case 4, 5: rename(target, path())
      case 6: try? FileManager.default.removeItem(atPath: target)
      case 7 where makesHardLinks: link(target, path())
      case 8: symlink("nowhere", target)
      case 9: chmod(target, [0o700, 0o755, 0o4755].randomElement(using: &random)!)
      case 10:
        write(root + "/saving", O_TRUNC)
        rename(root + "/saving", target)
      case 11: moveOut(target)
      case 12: rename(outside, target)
      default: mkfifo(target, 0o600)
      }
    }

    /// Only directories leave, and without hard links: inotify does not report the changes of a name outside the tree.
    private func moveOut(_ path: String) {
      guard access(outside, F_OK) != 0, let names = try? FileManager.default.subpathsOfDirectory(atPath: path)
      else { return }
      for name in names {
        var status = stat()
        lstat("\(path)/\(name)", &status)
        if status.st_mode & S_IFMT != S_IFDIR, status.st_nlink > 1 { return }
      }
      rename(path + "/", outside)
    }
  }

  private let scratch: ScratchDirectory

  init() throws { scratch = try ScratchDirectory() }

  @Test("an updated tree equals a fresh scan", arguments: Seed.chosen(count: 12), [false, true])
  func equalsFreshScan(seed: Seed, isArchive: Bool) async throws {
    let root = scratch.sub("tree")
    // Enough entries that a change is merged into the Merkle tree.
    let ballast = (0..<150).map { ("kept\($0)", TreeFixture.Node.file([UInt8($0)], mode: 0o644)) }
    try TreeFixture.write(Dictionary(uniqueKeysWithValues: ballast), at: root)
    var editor = Editor(root: root, outside: scratch.sub("outside"), random: SplitMix64(seed: seed.number))
    let exclusions = try Exclusions(seed.number % 2 == 0 ? ["*.tmp", "skip/"] : [])
    // An excluded name of a hard link is as invisible as one outside the tree.
    if !exclusions.isEmpty { editor.makesHardLinks = false }
    let watched = WatchedTree(seed.number % 3 == 0 ? .destination : .source) { Issue.record("\($0)") }
    var roots: Set<Digest> = []
    for round in 0..<30 {
      let kept = try await DirectorySource.scan(
        root, excluding: exclusions, isArchive: isArchive, watched: watched)
      let fresh = try await DirectorySource.scan(
        root, excluding: exclusions, isArchive: isArchive, watched: nil)
      let context: Comment = "round \(round); \(seed.replay("WatchedTreeTests"))"
      try #require(kept.tree.root == fresh.tree.root, context)
      #expect(kept.files == fresh.files && kept.fileBytes == fresh.fileBytes, context)
      #expect(kept.skipped.sorted() == fresh.skipped.sorted(), context)
      #expect(kept.setIDFiles.sorted() == fresh.setIDFiles.sorted(), context)
      #expect(kept.unread.isEmpty, context)
      roots.insert(kept.tree.root)
      for _ in 0..<Int.random(in: 1...10, using: &editor.random) { editor.edit() }
    }
    #expect(roots.count > 5)
    #expect(watched.fullScans == 1)
  }

  @Test("a paged array equals a sorted set, and its earlier versions stay", arguments: Seed.chosen(count: 5))
  func pagedArray(seed: Seed) {
    var random = SplitMix64(seed: seed.number)
    var model = Set(stride(from: 0, to: 6000, by: 3))
    var array = PagedArray(model.sorted())
    for _ in 0..<30 {
      let (before, sorted) = (array, model.sorted())
      let start = Int.random(in: -500..<6500, using: &random)
      let share = [0, 0.5, 1].randomElement(using: &random)!
      let keys = start..<start + [1, 20, 1500].randomElement(using: &random)!
      let changes = keys.map {
        (key: $0, element: Double.random(in: 0..<1, using: &random) < share ? $0 : nil)
      }
      model = model.subtracting(keys).union(changes.compactMap(\.element))
      array = array.merging(changes) { $0 - $1 }
      #expect(Array(array) == model.sorted() && Array(before) == sorted, "\(seed.replay("WatchedTreeTests"))")
    }
  }
}
