import StreamDiffWire
import Testing

@Suite("The embedded descriptors")
struct ReflectionCatalogTests {
  let catalog = ReflectionCatalog.embedded

  @Test("every service of Protos/ is known")
  func services() {
    #expect(
      catalog.services == [
        "grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection", "streamdiff.v1.Backups", "streamdiff.v1.Files",
        "streamdiff.v1.Group", "streamdiff.v1.KeyValue",
        "streamdiff.v1.Migration", "streamdiff.v1.Mirror",
        "streamdiff.v1.Peer", "streamdiff.v1.Rollout",
        "streamdiff.v1.Snapshots", "streamdiff.v1.StreamDiff", "streamdiff.v1.Tokens", "streamdiff.v1.Tuning",
        "streamdiff.v1.Versions", "streamdiff.v1.Zones",
      ])
  }

  /// A FileDescriptorProto begins with field 1, the file's name.
  private func name(of descriptor: [UInt8]) -> String {
    String(decoding: descriptor[2..<2 + Int(descriptor[1])], as: UTF8.self)
  }

  @Test(
    "a symbol's file comes first, then its imports",
    arguments: [
      ("streamdiff.v1.KeyValue", ["streamdiff/v1/keyvalue.proto", "streamdiff/v1/common.proto"]),
      ("streamdiff.v1.KeyValue.Get", ["streamdiff/v1/keyvalue.proto", "streamdiff/v1/common.proto"]),
      ("streamdiff.v1.PutRequest.condition", ["streamdiff/v1/keyvalue.proto", "streamdiff/v1/common.proto"]),
      ("streamdiff.v1.Expand.Mode", ["streamdiff/v1/streamdiff.proto", "streamdiff/v1/common.proto"]),
      ("streamdiff.v1.Expand.KEYS", ["streamdiff/v1/streamdiff.proto", "streamdiff/v1/common.proto"]),
      ("streamdiff.v1.KeyspaceKind", ["streamdiff/v1/common.proto"]),
      ("grpc.health.v1.HealthCheckResponse.SERVING", ["grpc/health/v1/health.proto"]),
    ])
  func symbols(symbol: String, files: [String]) throws {
    let found = try #require(catalog.files(containing: symbol))
    #expect(found.map(name) == files)
  }

  @Test("methods that a server does not have are omitted, and the rest is unchanged")
  func served() throws {
    let file = "streamdiff/v1/keyvalue.proto"
    let complete = try #require(catalog.files(named: file))
    #expect(catalog.keeping { _ in true }.files(named: file) == complete)
    let kept = catalog.keeping { $0 != "/streamdiff.v1.KeyValue/Watch" }
    let shorter = try #require(kept.files(named: file))
    #expect(shorter.dropFirst() == complete.dropFirst() && shorter[0].count < complete[0].count - 20)
    #expect(kept.files(containing: "streamdiff.v1.KeyValue.Watch") == nil)
    #expect(kept.files(containing: "streamdiff.v1.WatchRequest") == shorter)
    #expect(kept.files(containing: "streamdiff.v1.KeyValue.Scan") == shorter)
  }

  @Test("every query has a response, also when nothing is found")
  func responses() {
    func outcome(_ query: ReflectionRequest.Query?) -> ReflectionResponse.Outcome {
      catalog.respond(to: ReflectionRequest(host: "h", query: query), offering: ["a.B"]).outcome
    }
    #expect(outcome(.services) == .services(["a.B"]))
    #expect(
      outcome(.file(named: "streamdiff/v1/common.proto"))
        == .files(catalog.files(named: "streamdiff/v1/common.proto")!))
    #expect(outcome(.file(named: "x.proto")) == .error(code: 5, message: "no file x.proto"))
    #expect(outcome(.fileContaining(symbol: "x")) == .error(code: 5, message: "no symbol x"))
    #expect(
      outcome(.extensionNumbers(of: "streamdiff.v1.Hello"))
        == .extensionNumbers(of: "streamdiff.v1.Hello", [])
    )
    #expect(outcome(nil) == .error(code: 3, message: "the request has no query"))
  }
}
