import Foundation
import StreamDiffCore
import Testing
@testable import FilesSupport

/// Patches with deflate frames and held pieces.
@Suite struct DeflatePatchTests {
  private let folder = URL(filePath: #filePath).appending(path: "../../../Fixtures/patch-1").standardized

  private func pieces(_ name: String) throws -> [[UInt8]] {
    PatchedEntries.pieces(of: Array(try Data(contentsOf: folder.appending(path: "deflate/\(name)"))))
  }

  private func check(
    _ name: String, from old: PatchedEntries, to new: PatchedEntries, using feature: PatchFeature,
    below size: Int
  ) throws {
    let fixture = folder.appending(path: name)
    let fresh = try old.patch(to: new, .directory)
    if ProcessInfo.processInfo.environment["REWRITE"] == "1" { try Data(fresh).write(to: fixture) }
    for patch in [Array(try Data(contentsOf: fixture)), fresh] {
      #expect(try old.applying(patch, .directory).tree.root == new.tree.root)
      #expect(try PatchFeature.all(in: patch) == [feature])
    }
    #expect(fresh.count < size)
  }

  @Test("a stored patch with a deflate frame still decodes") func deflate() throws {
    func release(_ name: String) throws -> PatchedEntries {
      PatchedEntries(files: [
        "a": try pieces(name + ".gz"), "b": try pieces(name + "-members.gz"), "c": try pieces(name + ".zip"),
      ])
    }
    try check("deflate.sdrp", from: release("old"), to: release("new"), using: .deflateFrames, below: 12_000)
  }

  @Test("a stored patch with held pieces still decodes") func held() throws {
    let shared = [1, 2, 3].map { [UInt8](repeating: $0, count: 30_000) }
    let old = PatchedEntries(files: ["b": [[1]]])
    let new = PatchedEntries(files: [
      "a": [shared[0], [2]] + shared, "b": [[1]] + shared.reversed(), "c": shared,
    ])
    try check("held.sdrp", from: old, to: new, using: .heldPieces, below: 1000)
  }
}
