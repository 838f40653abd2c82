import Foundation
import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Synchronization
import Testing

/// The stores for S3 and the web, with scripted responses in place of a network.
struct HTTPStoreTests {
  private typealias Reply = Result<HTTPResponse, HTTPFailure>

  private final class Script: HTTPSender {
    private let state: Mutex<(replies: [Reply], requests: [HTTPRequest])>

    init(_ replies: Reply...) { state = Mutex((replies, [])) }

    var requests: [HTTPRequest] { state.withLock { $0.requests } }

    func send(_ request: HTTPRequest) async throws -> HTTPResponse {
      let reply = state.withLock { state in
        state.requests.append(request)
        return state.replies.isEmpty ? nil : state.replies.removeFirst()
      }
      var response = try #require(reply, "one request too many").get()
      response.exceedsLimit = response.body.count > request.responseLimit
      response.body = Array(response.body.prefix(request.responseLimit))
      return response
    }

    func store(_ address: String = "s3://b/p", _ variables: [String: String] = [:]) throws -> any ObjectStore
    {
      let all = ["AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"].merging(variables) { $1 }
      let environment = StorageEnvironment(variable: { all[$0] }, file: { _ in nil })
      return try RepositoryAddress(address).open(in: environment) { _ in self }
    }
  }

  private func reply(_ status: Int, _ body: String = "", _ headers: [HTTPResponse.Header: String] = [:])
    -> Reply
  {
    foreign(status, body, headers.merging([.requestID: "1"]) { $1 })
  }

  /// Lacks the request id of AWS.
  private func foreign(_ status: Int, _ body: String = "", _ headers: [HTTPResponse.Header: String] = [:])
    -> Reply
  {
    .success(HTTPResponse(status: status, headers: headers, body: Array(body.utf8)))
  }

  private func fault(_ status: Int, _ code: String, _ rest: String = "") -> Reply {
    reply(status, "<?xml version=\"1.0\"?>\n<Error><Code>\(code)</Code>\(rest)</Error>")
  }

  private func broken(wasSent: Bool) -> Reply {
    .failure(HTTPFailure(cause: .network, wasSent: wasSent, detail: ""))
  }

  @Test(
    "AWS is addressed by host name where its certificate allows, and other servers by path",
    arguments: [
      ("s3://b/a b+", ["AWS_REGION": "eu-west-1"], "https://b.s3.eu-west-1.amazonaws.com/a%20b%2B/head"),
      ("s3://b.c", [:], "https://s3.us-east-1.amazonaws.com/b.c/head"),
      ("s3://b", ["AWS_REGION": "cn-north-1"], "https://b.s3.cn-north-1.amazonaws.com.cn/head"),
      ("s3://b/p", ["AWS_ENDPOINT_URL": "http://127.0.0.1:9/"], "http://127.0.0.1:9/b/p/head"),
    ])
  func addressing(address: String, variables: [String: String], url: String) async throws {
    let script = Script(reply(200))
    _ = try await script.store(address, variables).get("head", limit: 1)
    #expect(script.requests.map(\.url) == [url])
    #expect(script.requests.allSatisfy { $0.signer != nil && !$0.followsRedirects })
  }

  @Test("a web server gets no credentials, and no write")
  func web() async throws {
    let script = Script(reply(200))
    let store = try script.store("https://127.0.0.1/r", ["AWS_SESSION_TOKEN": "token"])
    _ = try await store.get("head", limit: 1)
    #expect(try await storeErrorCode { try await store.put("head", []) } == .unsupported)
    #expect(script.requests.map { $0.signer == nil && $0.headers == ["Cache-Control": "no-cache"] } == [true])
  }

  @Test(
    "a conditional put is repeated only if it had no effect, and never reported as refused if it may have had one"
  )
  func conditionalPuts() async throws {
    let cases: [(Script, requests: Int, ObjectStoreError.Code?)] = [
      (Script(broken(wasSent: true)), 1, .outcomeUnknown),
      (Script(reply(500)), 1, .outcomeUnknown),
      (Script(reply(504)), 1, .outcomeUnknown),
      (Script(fault(503, "SlowDown"), reply(412)), 2, .outcomeUnknown),
      (Script(fault(503, "SlowDown"), reply(200)), 2, nil),
      (Script(broken(wasSent: false), reply(200)), 2, nil),
      (
        Script(fault(409, "ConditionalRequestConflict"), reply(412), reply(200, "", [.etag: "u"])), 3,
        .preconditionFailed
      ),
      (Script(fault(404, "NoSuchKey"), fault(404, "NoSuchKey")), 2, .preconditionFailed),
      (Script(foreign(200, "<html>Access denied</html>", [.etag: "u"])), 1, .outcomeUnknown),
      (Script(fault(501, "NotImplemented")), 1, .unsupported),
    ]
    for (script, requests, code) in cases {
      #expect(
        try await storeErrorCode { try await script.store().put("head", [1], if: .matching(EntityTag("t"))) }
          == code)
      #expect(script.requests.count == requests)
    }
    let script = Script(reply(500), broken(wasSent: true), reply(200))
    try await script.store().put("objects/a", [1])
    #expect(script.requests.count == 3)
  }

  @Test("retries end, and wait as long as the server asks, within a bound")
  func retries() {
    var random = SystemRandomNumberGenerator()
    var policy = RetryPolicy(isRepeatable: true)
    let delays = ["7", "999999", "-1", "soon"] + Array(repeating: "0", count: 20)
    let chosen = delays.compactMap {
      policy.delay(after: HTTPResponse(status: 429, headers: [.retryAfter: $0]), code: nil, using: &random)
    }
    #expect(chosen.count == RetryPolicy.patient.steps.count)
    #expect(chosen.prefix(2) == [.seconds(7), .seconds(30)] && chosen[2] < .seconds(1))

    policy = RetryPolicy(isRepeatable: true)
    let refused = HTTPFailure(cause: .network, wasSent: false, detail: "")
    let waits = (0..<20).compactMap { _ in policy.delay(after: refused, hasResponded: false, using: &random) }
    #expect(waits.reduce(.zero, +) < .seconds(1))
  }

  @Test("a range is exact, however the server answers")
  func ranges() async throws {
    func read(_ reply: Reply) async throws -> [UInt8] {
      try await Script(reply).store().get("a", range: 2..<5)
    }
    let range = [HTTPResponse.Header.contentRange: "bytes 2-4/8"]
    for good in [
      reply(206, "cde", range), reply(200, "cde", range), reply(200, "abcdefgh"), reply(200, "abcde"),
    ] {
      #expect(try await read(good) == Array("cde".utf8))
    }
    let parts = Script(reply(206, "cd", range), reply(206, "e", [.contentRange: "bytes 4-4/8"]))
    #expect(try await parts.store().get("a", range: 2..<5) == Array("cde".utf8))
    for short in [reply(206, "cd", [.contentRange: "bytes 2-3/4"]), reply(200, "abc"), reply(416)] {
      #expect(try await storeErrorCode { try await read(short) } == .truncated)
    }
    for wrong in [reply(206, "abc", [.contentRange: "bytes 0-2/8"]), reply(206, "cdef", range), reply(304)] {
      #expect(try await storeErrorCode { try await read(wrong) } == .failed)
    }
  }

  @Test("an error names its remedy, and no secret or control character")
  func advice() async throws {
    let cases = [
      (reply(301, "", [.bucketRegion: "eu-west-1"]), "AWS_REGION=eu-west-1"),
      (fault(400, "AuthorizationHeaderMalformed", "<Region>eu-west-2</Region>"), "AWS_REGION=eu-west-2"),
      (fault(403, "RequestTimeTooSkewed"), "clock"), (fault(404, "NoSuchBucket"), "create the bucket b"),
      (fault(403, "AccessDenied", "<Message>\u{1b}[2J</Message>"), "s3:ListBucket"),
      (fault(400, "InvalidToken", "<Message>bad hunter2</Message>"), "AWS_SESSION_TOKEN"),
    ]
    for (reply, remedy) in cases {
      let store = try Script(reply).store("s3://b/p", ["AWS_SESSION_TOKEN": "hunter2"])
      let error = try #require(
        await #expect(throws: ObjectStoreError.self) { try await store.get("head", limit: 999) })
      #expect(error.code == .denied && error.detail.contains(remedy))
      #expect(error.mayBeMissing == (remedy == "s3:ListBucket"))
      #expect(!error.detail.contains("hunter2") && !error.detail.contains("\u{1b}"))
    }
  }

  @Test("a put counts with any of the replies that S3 servers send")
  func storedPuts() async throws {
    // The MD5 of "a".
    let md5 = [HTTPResponse.Header.etag: "\"0cc175b9c0f1b6a831c399e269772661\""]
    for stored in [
      reply(200), foreign(200, "", md5), foreign(200, "<PutObjectResponse/>", md5),
      foreign(200, "", [.etag: "kms"]),
    ] {
      let script = Script(stored)
      try await script.store().put("a", Array("a".utf8))
      #expect(script.requests.map { $0.headers["Content-MD5"] } == ["DMF1ucDxtqgxw5niaXcmYQ=="])
    }
  }

  @Test(
    "a range of a portal's page is not a range of the object", arguments: ["s3://b", "http://127.0.0.1/r"])
  func rangeOfPage(address: String) async throws {
    let part = foreign(206, "tml", [.contentType: "text/html", .contentRange: "bytes 2-4/80", .etag: "1"])
    let store = try Script(part, part, part, part).store(address)
    #expect(try await storeErrorCode { try await store.get("a", range: 2..<5) } == .intercepted)
  }

  @Test("a full quota or disk is an error of its own, and is not tried again")
  func fullStorage() async throws {
    let cap = "<Message>Cannot upload files, storage cap exceeded.</Message>"
    for full in [
      fault(400, "XMinioAdminBucketQuotaExceeded"), fault(507, "XMinioStorageFull"), reply(507),
      fault(403, "QuotaExceeded"), fault(503, "QuotaExceeded"), fault(403, "AccessDenied", cap),
    ] {
      for condition in [PutCondition.none, .absent] {
        let error = try #require(
          await #expect(throws: ObjectStoreError.self) {
            try await Script(full).store().put("a", [1], if: condition)
          })
        #expect(error.isFull && error.detail.contains("no space") && !error.detail.contains("s3:PutObject"))
      }
    }
  }

  private static func page(_ keys: [String], next: String? = nil) -> String {
    let contents = keys.map { "<Contents><Key>\($0)</Key><Owner><ID/></Owner><Size>7</Size></Contents>\n" }
      .joined()
    let token = next.map { "<NextContinuationToken>\($0)</NextContinuationToken>" } ?? ""
    return
      "<ListBucketResult xmlns=\"x\"><IsTruncated>\(next != nil)</IsTruncated>\(token)\(contents)</ListBucketResult>"
  }

  @Test("a listing follows its pages, also empty ones, and stops at one that repeats")
  func pages() async throws {
    let script = Script(
      reply(200, Self.page(["p/", "p/a&amp;&#x3c;&#233;", "q/x"], next: "1/+=")),
      reply(200, Self.page([], next: "2")),
      reply(200, Self.page(["p/b"])))
    #expect(try await script.store().listAll().map(\.name) == ["a&<é", "b"])
    #expect(script.requests[1].url.hasSuffix("/?continuation-token=1%2F%2B%3D&list-type=2&prefix=p%2F"))
    let again = reply(200, Self.page(["p/a"], next: "1"))
    #expect(try await storeErrorCode { try await Script(again, again).store().listAll() } == .failed)
  }

  @Test("no part of a listing is taken for the whole")
  func incompleteListings() {
    let page = Array(Self.page(["p/a", "p/b"]).utf8)
    #expect(ListingPage(xml: page, keyPrefix: "p/")?.objects.count == 2)
    #expect(page.indices.allSatisfy { ListingPage(xml: Array(page[..<$0]), keyPrefix: "p/") == nil })
    for text in [
      Self.page([], next: ""), "<html></html>", "<!DOCTYPE a>" + Self.page([]), Self.page(["&x;"]),
    ] {
      #expect(ListingPage(xml: Array(text.utf8), keyPrefix: "") == nil)
    }
  }
}

struct HeadDateTests {
  private let start = ContinuousClock.now

  @Test(
    "a writer waits only until the store's clock has left the head's second",
    arguments: [(100, 1), (101, 0), (5000, 0), (99, 2), (7, 2), (nil, 1)] as [(Int?, Int)])
  func wait(date: Int?, seconds: Int) {
    var head = HeadDate()
    head.read(modified: 100, date: date, now: start)
    #expect(head.passedAt == start + .seconds(seconds))
  }

  @Test("a later response can shorten the wait after a write, and a newer head starts it again")
  func afterWrite() {
    var head = HeadDate()
    head.wrote(date: 100, now: start)
    head.read(modified: nil, date: 100, now: start + .milliseconds(200))
    #expect(head.passedAt == start + .seconds(1))
    head.read(modified: 100, date: 101, now: start + .milliseconds(400))
    #expect(head.passedAt == start + .milliseconds(400))
    head.read(modified: 101, date: 101, now: start + .milliseconds(500))
    #expect(head.passedAt == start + .milliseconds(1500))
  }
}
