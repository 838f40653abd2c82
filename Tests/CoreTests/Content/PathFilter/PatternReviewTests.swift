import StreamDiffCore
import Testing

struct PatternReviewTests {
  /// Walks a tree of these entries as a transfer does, and also returns the directories that it had to list.
  private func review(_ patterns: [String], of paths: [String]) throws -> (
    correction: String?, listed: [String]
  ) {
    var review = PatternReview(try Exclusions(patterns), treePaths: ["www/", "/srv/www/"])
    var directories = [""]
    var listed: [String] = []
    while let directory = directories.popLast() {
      guard review.needsEntries(of: Array(directory.utf8)) else { continue }
      listed.append(directory)
      let depth = directory.split(separator: "/").count + 1
      for path in paths where path.hasPrefix(directory) && path.split(separator: "/").count == depth {
        review.note(Array(path.utf8))
        if path.hasSuffix("/") { directories.append(path) }
      }
    }
    return (review.mistake?.correction, listed)
  }

  private static let tree = [
    "a.key", "docs/", "docs/old/", "docs/old/b.pem", "uploads/", "uploads/photo.jpg",
  ]

  @Test(
    "a pattern is a mistake if only its correction protects a path",
    arguments: [
      ("www/uploads", "/uploads"), ("/srv/www/uploads/", "/uploads/"), ("www/**/*.pem", "/**/*.pem"),
      ("www/docs/*/b.pem", "/docs/*/b.pem"), ("*.{key, pem}", "*.{key,pem}"), ("uploads ", "uploads"),
      ("cache, uploads", "{cache,uploads}"), ("*.{key,pem", "*.{key,pem}"), ("- uploads/", "uploads/"),
      ("- /docs/old", "/docs/old"),
    ])
  func mistake(pattern: String, correction: String) throws {
    #expect(try review([pattern], of: Self.tree).correction == correction)
    #expect(try review([correction], of: Self.tree).correction == nil)
    #expect(try review([pattern, correction], of: Self.tree).correction == nil, "nothing is unprotected")
    #expect(try review([pattern], of: ["index.html"]).correction == nil, "there is nothing to protect")
  }

  @Test("a pattern that matches as it is written is no mistake")
  func literal() throws {
    #expect(try review(["www/uploads"], of: Self.tree + ["www/", "www/uploads/"]).correction == nil)
    #expect(try review(["www/uploads"], of: Self.tree + ["www/", "www/other/"]).correction == "/uploads")
    #expect(try review(["docs, a.key"], of: Self.tree + ["docs, a.key"]).correction == nil)
  }

  @Test("only the patterns of flags are reviewed, with the alternatives of their braces")
  func flags() throws {
    let exclusions = try Exclusions(["*.key,cover", "{www/uploads,tmp}"])
    for (flags, correction) in [([], nil), (["{www/uploads,tmp}"], "/uploads")] as [([String], String?)] {
      var review = PatternReview(exclusions, reviewing: flags, treePaths: ["www/"])
      for path in Self.tree { review.note(Array(path.utf8)) }
      #expect(review.mistake?.correction == correction)
    }
  }

  @Test("the review lists only the directories that can decide it")
  func cost() throws {
    #expect(try review(["*.log", "/uploads/", "*.{key,pem}"], of: Self.tree).listed == [])
    #expect(try review(["www/cache", "/uploads"], of: Self.tree).listed == ["", "docs/"])
  }

  @Test(
    "a plain path has the corrections that a pattern has",
    arguments: [
      ("www/uploads", [["uploads"]]), ("a, b", [["a", "b"]]), ("'uploads'", [["uploads"]]),
      ("uploads\r", [["uploads"]]), ("uploads # photos", [["uploads"]]), ("var/uploads", []),
    ])
  func pathCorrections(path: String, expected: [[String]]) {
    #expect(PatternReview.corrections(ofPath: path, treePaths: ["www/"]).map(\.paths) == expected)
  }

  @Test(
    "a pattern matches both Unicode forms of a name",
    arguments: [
      ("caf\u{e9}", "cafe\u{301}"), ("\u{d55c}\u{ae00}", "\u{1112}\u{1161}\u{11ab}\u{1100}\u{1173}\u{11af}"),
    ])
  func unicodeForms(composed: String, decomposed: String) throws {
    for (written, stored) in [(composed, decomposed), (decomposed, composed)] {
      #expect(try Exclusions([written]).contains("menus/\(stored)/today".utf8))
      #expect(try Exclusions(["/\(written)/*-\(written).txt"]).contains("\(stored)/a-\(written).txt".utf8))
      #expect(try !Exclusions([written]).contains("\(stored)s".utf8))
      let exception = try Exclusions(["*.txt", Exclusions.exceptionMark + "\(written).txt"])
      #expect(!exception.contains("\(stored).txt".utf8))
    }
    #expect(try !Exclusions([composed]).contains("cafe".utf8))
  }
}
