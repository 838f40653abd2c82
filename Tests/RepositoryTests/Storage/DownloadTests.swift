import Foundation
import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Synchronization
import Testing

/// Downloads of one object from a simulated server, over a link that breaks.
struct DownloadTests {
  /// Serves the object, with one fault for each of the first requests.
  private final class Origin: HTTPSender {
    enum Fault {
      /// The connection breaks after so many bytes.
      case cut(Int, HTTPFailure.Cause = .network)
      /// The same, in a response without a length.
      case close(Int)
      case outage, wrongBytes, wrongRange, webPage
    }

    private let bytes: [UInt8]
    private let hasRanges: Bool
    private let state: Mutex<(faults: ArraySlice<Fault>, ranges: [String])>

    init(_ bytes: [UInt8], hasRanges: Bool = true, faults: [Fault] = []) {
      self.bytes = bytes
      self.hasRanges = hasRanges
      state = Mutex((faults[...], []))
    }

    var ranges: [String] { state.withLock { $0.ranges } }

    func send(_ request: HTTPRequest) async throws -> HTTPResponse {
      let asked: String = request.headers["Range"].map { String($0.dropFirst("bytes=".count)) } ?? "all"
      let fault: Fault? = state.withLock { state in
        state.ranges.append(asked)
        return state.faults.popFirst()
      }
      var response = answer(asked.split(separator: "-").compactMap { Int($0) })
      response.exceedsLimit = response.body.count > request.responseLimit
      response.body = Array(response.body.prefix(request.responseLimit))
      switch fault {
      case .cut(let count, let cause):
        response.body = Array(response.body.prefix(count))
        _ = request.consume?(response)
        throw HTTPFailure(cause: cause, wasSent: true, detail: "cut")
      case .close(let count):
        response.body = Array(response.body.prefix(count))
        response.isCloseDelimited = true
      case .outage: throw CancellationError()
      case .wrongBytes: response.body[0] ^= 1
      case .wrongRange: response = answer([1, 9])
      case .webPage:
        let page = Array(String(repeating: "<html>", count: 5000).utf8)
        _ = request.consume?(HTTPResponse(status: 200, headers: [.contentType: "text/html"], body: page))
        throw HTTPFailure(cause: .network, wasSent: true, detail: "cut")
      case nil: break
      }
      return response
    }

    private func answer(_ bounds: [Int]) -> HTTPResponse {
      guard hasRanges, bounds.count == 2 else {
        return HTTPResponse(status: 200, headers: [.etag: "t"], body: bytes)
      }
      let range = "bytes \(bounds[0])-\(bounds[1])/\(bytes.count)"
      return HTTPResponse(
        status: 206, headers: [.contentRange: range], body: Array(bytes[bounds[0]...bounds[1]]))
    }
  }

  private let bytes: [UInt8]
  private let object: ObjectReference
  private let directory: TestDirectory

  init() throws {
    var random = SplitMix64(seed: 1)
    bytes = LayeredHistory.noise(100_000, using: &random)
    object = ObjectReference(naming: bytes, generation: 1)
    directory = try TestDirectory()
  }

  private func files() throws -> [String] {
    try FileManager.default.contentsOfDirectory(atPath: directory.path)
  }

  private func saved(for destination: String = "dest", limit: Int = 1 << 20) -> SavedDownloads {
    SavedDownloads(for: destination, in: [directory.path], or: .temporary, bytes: limit)
  }

  /// A downloader as a new process has it.
  private func start(_ origin: Origin, at address: String = "http://127.0.0.1/r") throws -> Downloader {
    let variables = ["AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"]
    let environment = StorageEnvironment(variable: { variables[$0] }, file: { _ in nil })
    let downloader = Downloader(try RepositoryAddress(address).open(in: environment) { _ in origin })
    downloader.saved = saved()
    return downloader
  }

  private func fetch(_ downloader: Downloader, _ range: Range<Int>? = nil) async throws {
    let expected = Array(bytes[range ?? bytes.indices])
    try await downloader.fetch(object, range: range) { (found: [UInt8]) throws -> Void in
      if found != expected { throw RepositoryError(.damaged, "wrong bytes") }
    }
  }

  @Test("cuts and stalls after new bytes use up no retries", arguments: ["s3://b", "http://127.0.0.1/r"])
  func cuts(address: String) async throws {
    let kinds: [Origin.Fault] = [.cut(5000, .timeout), .cut(5000), .close(5000)]
    let origin = Origin(bytes, faults: (0..<15).map { kinds[$0 % 3] })
    try await fetch(start(origin, at: address))
    let rests: [String] = (1...15).map { "\($0 * 5000)-99999" }
    #expect(origin.ranges == ["all"] + rests)
  }

  @Test("a later process fetches only the gaps, even for other ranges")
  func restart() async throws {
    let origin = Origin(bytes, faults: [.cut(10_000), .outage])
    await #expect(throws: CancellationError.self) { try await fetch(start(origin), 30_000..<70_000) }
    try await fetch(start(origin), 20_000..<60_000)
    #expect(origin.ranges == ["30000-69999", "40000-69999", "20000-29999", "40000-59999"])
  }

  @Test("a server that ignores Range continues a download, and one response then serves all ranges")
  func ignoredRanges() async throws {
    let origin = Origin(bytes, hasRanges: false, faults: [.cut(25_000)])
    let downloader = try start(origin)
    for first in [20_000, 40_000, 80_000, 0, 60_000] { try await fetch(downloader, first..<first + 20_000) }
    #expect(origin.ranges == ["20000-39999", "25000-39999", "40000-99999"])
  }

  @Test("a wrong continuation starts the download afresh, and only a second failure is damage")
  func splices() async throws {
    let cases: [(faults: [Origin.Fault], ranges: [String], code: RepositoryError.Code?)] = [
      ([.cut(5000), .wrongBytes], ["all", "5000-99999", "all"], nil),
      ([.cut(5000), .wrongRange], ["all", "5000-99999", "all"], nil),
      ([.cut(5000), .webPage], ["all", "5000-99999", "5000-99999"], nil),
      (
        [.cut(5000), .wrongBytes, .cut(5000), .wrongBytes], ["all", "5000-99999", "all", "5000-99999"],
        .damaged
      ),
      ([.wrongBytes], ["all", "all"], nil),
      ([.wrongBytes, .wrongBytes], ["all", "all"], .damaged),
    ]
    for (faults, ranges, code) in cases {
      let origin = Origin(bytes, faults: faults)
      let downloader = try start(origin)
      let failure = try await repositoryFailure { try await fetch(downloader) }
      #expect(failure == code)
      #expect(origin.ranges == ranges)
      if code == nil { downloader.saved?.close() }
      #expect(try files().isEmpty)
    }
  }

  @Test("wrong saved bytes are discarded", arguments: [5000, 100_000, 200_000])
  func wrongFile(count: Int) async throws {
    saved().add([UInt8](repeating: 0, count: count), at: 0, of: object.digest, size: count)
    #expect(try files().count == 1)
    let origin = Origin(bytes)
    try await fetch(start(origin))
    #expect(origin.ranges.last == "all")
  }

  @Test("the oldest files make way, except pinned ones and those of another destination")
  func limits() throws {
    saved(for: "other").add(bytes, at: 0, of: object.digest, size: bytes.count)
    let own = saved(limit: 250_000)
    let objects: [Digest] = (0..<5).map { (number: UInt8) in SHA256.digest([number]) }
    own.pin(objects[0])
    for digest in objects { own.add(bytes, at: 0, of: digest, size: bytes.count) }
    var kept: [Digest] = []
    for digest in objects { _ = own.read(0..<1, of: digest) { _ in kept.append(digest) } }
    #expect(kept == [objects[0], objects[3], objects[4]])
    own.close()
    own.add(bytes, at: 0, of: object.digest, size: bytes.count)
    #expect(try files().count == 1)
  }
}
