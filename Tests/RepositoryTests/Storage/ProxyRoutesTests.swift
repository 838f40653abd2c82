import StreamDiffCore
import StreamDiffRepository
import Synchronization
import Testing

struct ProxyRoutesTests {
  /// Redirects each request to the next of `targets`, and then answers.
  private final class Redirector: HTTPSender {
    let targets: [String]
    let requests = Mutex<[HTTPRequest]>([])

    init(targets: [String]) { self.targets = targets }

    func send(_ request: HTTPRequest) async throws -> HTTPResponse {
      let index: Int = requests.withLock { requests in
        requests.append(request)
        return requests.count - 1
      }
      guard index < targets.count else { return HTTPResponse(status: 200) }
      return HTTPResponse(status: 302, headers: [.location: targets[index]])
    }
  }

  private func proxy(for url: String, _ variables: [String: String]) -> String? {
    ProxyRoutes(environment: { variables[$0] })?.proxy(for: url)
  }

  @Test(
    "libcurl gets the proxy and the login that the client of a server uses",
    arguments: [
      ("http://ci:p@s#/?@proxy:3128/", "http://ci:p%40s%23%2F%3F@proxy:3128"),
      ("HTTP://ci:p%40s%2F@proxy:3128", "http://ci:p%40s%2F@proxy:3128"),
      (" ci:p%40/ s:@proxy:3128\r\n", "http://ci:p%40%2F%20s:@proxy:3128"),
      ("ci:50%/%41@proxy:3128", "http://ci:50%25%2F%2541@proxy:3128"),
      ("ci:a://ü@[fd00::1]:3128", "http://ci:a:%2F%2F%C3%BC@[fd00::1]:3128"),
      ("ci@corp.test@proxy:3128/a b", "http://ci%40corp.test@proxy:3128"),
    ])
  func serverForms(text: String, expected: String) {
    #expect(proxy(for: "https://a.test/r", ["HTTPS_PROXY": text]) == expected)
    #expect(proxy(for: "http://a.test/r", ["http_proxy": text]) == expected)
    #expect(HTTPProxy(text) != nil)
    #expect(HTTPProxy(text) == HTTPProxy(expected))
  }

  @Test(
    "a form that only libcurl understands, or that it reads in its own way, reaches it unchanged",
    arguments: [
      "socks5h://ci:p%40s@proxy:1080", "socks4://proxy", "https://proxy", "http://proxy", "http:/proxy:1",
      "socks5h://localhost/run/user@1000/socks", "http://[fe80::1%25eth0]:3128", "http://ci:p%E4%@proxy:3128",
    ])
  func curlForms(text: String) { #expect(proxy(for: "https://a.test", ["https_proxy": text]) == text) }

  @Test func aPasswordNeedsNoEncodingWithAnyScheme() {
    #expect(proxy(for: "https://a.test", ["all_proxy": "socks5://ci:@#@p:1"]) == "socks5://ci:%40%23@p:1")
  }

  @Test("the scheme selects the variable, all_proxy is the fallback, and HTTP_PROXY is ignored")
  func variables() {
    let variables = [
      "https_proxy": " ", "HTTPS_PROXY": "secure:1", "HTTP_PROXY": "cgi:1", "ALL_PROXY": "all:1",
    ]
    #expect(proxy(for: "HTTPS://a.test", variables) == "http://secure:1")
    #expect(proxy(for: "http://127.0.0.1:9/r", variables) == "http://all:1")
    #expect(proxy(for: "http://a.test", ["https_proxy": "secure:1"]) == nil)
  }

  @Test(
    "no_proxy has the forms that it has for a server",
    arguments: [
      ("https://db.corp.test/r", "*.corp.test", true), ("https://db.corp.test", "a.test *", true),
      ("https://db.corp.test/r", "corp.test:443", true), ("http://db.corp.test/r", "corp.test:443", false),
      ("http://u:p@DB.corp.test:81?a", "a, .corp.test:81", true), ("https://db.corp.test", "orp.test", false),
      ("https://[fd00::7]/r", "fd00::/8", true), ("http://[fd00::7]:81/r", "[fd00::7]:81", true),
      ("http://10.1.2.3/r", "10.0.0.0/15", true), ("http://10.1.2.3/r", "10.0.0.0/16", false),
    ])
  func exceptions(url: String, list: String, isDirect: Bool) {
    let expected: String? = isDirect ? nil : "http://proxy:1"
    #expect(proxy(for: url, ["all_proxy": "proxy:1", "NO_PROXY": list]) == expected)
  }

  @Test("each redirect chooses its own proxy")
  func redirects() async throws {
    let variables = ["http_proxy": "plain:1", "https_proxy": "secure:1", "no_proxy": "*.corp.test"]
    let environment = StorageEnvironment(variable: { variables[$0] }, file: { _ in nil })
    let server = Redirector(targets: ["https://a.test/head", "https://cdn.corp.test/a b"])
    let store = try RepositoryAddress("http://a.test").open(in: environment) { _ in server }
    _ = try await store.get("head", limit: 1)
    let requests: [HTTPRequest] = server.requests.withLock { $0 }
    let expected: [String?] = ["http://plain:1", "http://secure:1", nil]
    #expect(requests.map(\.proxy) == expected)
    #expect(requests.last?.url == "https://cdn.corp.test/a%20b")
    #expect(requests.allSatisfy { !$0.followsRedirects })
  }
}
