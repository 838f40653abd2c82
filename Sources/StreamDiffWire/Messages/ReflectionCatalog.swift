import CStreamDiffProtos
import StreamDiffCore

/// The descriptors that reflection serves: the files of Protos/, embedded in the program.
public struct ReflectionCatalog: Sendable {
  public static let embedded = ReflectionCatalog()

  private struct File {
    var name: String
    var descriptor: [UInt8]
    var dependencies: [String]
  }

  /// The full names of all services in Protos/, sorted.
  public let services: [String]
  private var files: [String: File]
  /// Maps the full name of each declaration to the name of its file.
  private var declarations: [String: String]

  private init() {
    var services: [String] = []
    var files: [String: File] = [:]
    var declarations: [String: String] = [:]
    for index in 0..<c_streamdiff_file_descriptor_count() {
      let embedded = c_streamdiff_file_descriptor(index)!.pointee
      let name = String(cString: embedded.name)
      files[name] = File(
        name: name,
        descriptor: Array(UnsafeBufferPointer(start: embedded.bytes, count: embedded.byte_count)),
        dependencies: Self.lines(embedded.dependencies))
      services += Self.lines(embedded.services)
      for symbol in Self.lines(embedded.symbols) { declarations[symbol] = name }
    }
    (self.services, self.files, self.declarations) = (services.sorted(), files, declarations)
  }

  private static func lines(_ text: UnsafePointer<CChar>) -> [String] {
    String(cString: text).split(separator: "\n").map(String.init)
  }

  /// Returns the catalog without the methods that a server does not have, so that every listed method can be called.
  /// - Parameter served: whether the server has `/package.Service/Method`.
  public func keeping(methods served: (String) -> Bool) -> ReflectionCatalog {
    var kept = self
    for name in files.keys {
      kept.files[name]?.descriptor = FileDescriptor.keeping(
        methods: served, in: files[name]?.descriptor ?? [])
    }
    for service in services {
      for symbol in declarations.keys where symbol.hasPrefix("\(service).") {
        if !served("/\(service)/\(symbol.dropFirst(service.utf8.count + 1))") {
          kept.declarations[symbol] = nil
        }
      }
    }
    return kept
  }

  /// - Returns: the serialized descriptor of the file, then those of all files that it imports, each once; `nil` when
  ///   there is no such file.
  public func files(named name: String) -> [[UInt8]]? {
    guard files[name] != nil else { return nil }
    var order = [name]
    var index = 0
    while index < order.count {
      for dependency in files[order[index]]?.dependencies ?? [] where !order.contains(dependency) {
        order.append(dependency)
      }
      index += 1
    }
    return order.compactMap { files[$0]?.descriptor }
  }

  /// - Parameter symbol: the full name of a service, method, message, field, oneof, enum or enum value.
  /// - Returns: the file that declares it and its imports, or `nil`; see `files(named:)`.
  public func files(containing symbol: String) -> [[UInt8]]? {
    declarations[symbol].flatMap(files(named:))
  }

  /// Responds to a query by gRPC's reflection protocol. If nothing is found, the response is an error (NOT_FOUND, 5),
  /// and the stream continues.
  /// - Parameter offered: the services that the server has, for the list of services.
  public func respond(to request: ReflectionRequest, offering offered: [String]) -> ReflectionResponse {
    func notFound(_ what: String) -> ReflectionResponse.Outcome { .error(code: 5, message: "no \(what)") }
    let outcome: ReflectionResponse.Outcome =
      switch request.query {
      case .file(let name): files(named: name).map { .files($0) } ?? notFound("file \(name)")
      case .fileContaining(let symbol):
        files(containing: symbol).map { .files($0) } ?? notFound("symbol \(symbol)")
      case .fileContainingExtension(let type, let number): notFound("extension \(number) of \(type)")
      case .extensionNumbers(let type):
        declarations[type] == nil ? notFound("type \(type)") : .extensionNumbers(of: type, [])
      case .services: .services(offered)
      case nil: .error(code: 3, message: "the request has no query")
      }
    return ReflectionResponse(to: request, outcome)
  }
}

/// Edits a serialized `google.protobuf.FileDescriptorProto`, which protoc writes and tools/protos embeds. Only the
/// edited parts are decoded.
enum FileDescriptor {
  // Field numbers of descriptor.proto.
  private static let (package, service) = (2, 6)
  private static let (name, method) = (1, 2)

  /// - Parameter served: whether to keep `/package.Service/Method`.
  static func keeping(methods served: (String) -> Bool, in file: [UInt8]) -> [UInt8] {
    let fields = ProtoField.all(in: file[...])
    let package = text(Self.package, of: fields)
    return fields.flatMap { field -> [UInt8] in
      guard field.number == service else { return Array(field.encoded) }
      let parts = ProtoField.all(in: field.content)
      let path = "/\(package).\(text(name, of: parts))/"
      let kept = parts.filter { part in
        part.number != method || served(path + text(name, of: ProtoField.all(in: part.content)))
      }
      return ProtoField.bytes(service, kept.flatMap(\.encoded))
    }
  }

  private static func text(_ number: Int, of fields: [ProtoField]) -> String {
    fields.first { $0.number == number }.map { String(decoding: $0.content, as: UTF8.self) } ?? ""
  }
}

/// One field of a serialized message, which must be well-formed.
private struct ProtoField {
  let number: Int
  /// The encoded field: tag, length and content.
  let encoded: ArraySlice<UInt8>
  /// The content of a string, bytes or message field; empty for others.
  let content: ArraySlice<UInt8>

  static func all(in message: ArraySlice<UInt8>) -> [ProtoField] {
    var (fields, reader) = ([ProtoField](), LittleEndianReader(message))
    var start = message.startIndex
    while let tag = reader.varint64() {
      var content: ArraySlice<UInt8> = []
      switch tag & 7 {
      case 0: _ = reader.varint64()
      case 1: _ = reader.u64()
      case 2: content = reader.varint64().flatMap { reader.take(Int($0)) } ?? []
      case 5: _ = reader.u32()
      case let kind: preconditionFailure("an embedded descriptor has wire type \(kind)")
      }
      let end = message.endIndex - reader.remaining
      fields.append(ProtoField(number: Int(tag >> 3), encoded: message[start..<end], content: content))
      start = end
    }
    return fields
  }

  static func bytes(_ number: Int, _ content: [UInt8]) -> [UInt8] {
    var head: [UInt8] = []
    head.append(varint: UInt64(number << 3 | 2))
    head.append(varint: UInt64(content.count))
    return head + content
  }
}
