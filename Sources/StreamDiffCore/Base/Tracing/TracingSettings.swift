/// What the standard `OTEL_*` environment variables ask for.
package struct TracingSettings: Sendable {
  package struct Invalid: Error, CustomStringConvertible {
    package let description: String
  }

  package let endpoint: CollectorEndpoint
  package let usesGRPC: Bool
  package let headers: [String: String]
  /// PEM files for an https endpoint.
  package let caFile: String?
  package let certificateFile: String?
  package let keyFile: String?
  package let sampler: TraceSampler
  /// Attributes that describe this process.
  package var resource: [String: String]
  package let timeout: Duration
  /// The longest time that a span waits for its batch to fill.
  package let delay: Duration
  package let queueSize: Int
  package let batchSize: Int

  /// - Returns: `nil` if the variables name no collector, or turn tracing off.
  package init?(environment: @escaping (String) -> String?) throws(Invalid) {
    let variables = Variables(lookUp: environment)
    let exporters = variables["TRACES_EXPORTER"]?.word.split(separator: ",").map(\.withoutOuterSpace)
    let url = variables.exporter("ENDPOINT")
    guard variables["SDK_DISABLED"]?.word != "true", exporters?.contains("otlp") ?? (url != nil) else {
      return nil
    }

    let transport = variables.exporter("PROTOCOL")
    if let transport, !["grpc", "http/protobuf"].contains(transport.word) {
      throw transport.invalid("grpc or http/protobuf")
    }
    var text = url?.value ?? "http://localhost:\(transport?.word == "grpc" ? 4317 : 4318)"
    if !text.contains("/") {
      text = (variables.exporter("INSECURE")?.word == "true" ? "http://" : "https://") + text
    }
    guard var endpoint = CollectorEndpoint(text) else {
      throw Invalid(
        description: "\(url?.name ?? ""): expected a URL such as http://collector:4318, without a password")
    }
    if variables["EXPORTER_OTLP_TRACES_ENDPOINT"] == nil {
      endpoint.path += endpoint.path.hasSuffix("/") ? "v1/traces" : "/v1/traces"
    }
    self.endpoint = endpoint
    usesGRPC = transport.map { $0.word == "grpc" } ?? (endpoint.port == 4317)
    headers = try variables.exporter("HEADERS")?.headers() ?? [:]
    caFile = variables.exporter("CERTIFICATE")?.value
    certificateFile = variables.exporter("CLIENT_CERTIFICATE")?.value
    keyFile = variables.exporter("CLIENT_KEY")?.value
    sampler = try variables.sampler()
    resource = try variables["RESOURCE_ATTRIBUTES"]?.pairs() ?? [:]
    if let name = variables["SERVICE_NAME"] { resource["service.name"] = name.value }
    timeout = .milliseconds(try variables.exporter("TIMEOUT")?.number() ?? 10_000)
    delay = .milliseconds(try variables["BSP_SCHEDULE_DELAY"]?.number() ?? 5000)
    queueSize = try variables["BSP_MAX_QUEUE_SIZE"]?.number() ?? 2048
    // The last bound keeps a request below the 4 MiB that collectors accept.
    batchSize = min(try variables["BSP_MAX_EXPORT_BATCH_SIZE"]?.number() ?? 512, queueSize, 2048)
  }
}

/// An http or https URL.
package struct CollectorEndpoint: Hashable, Sendable {
  package let usesTLS: Bool
  /// The host and port as the URL spells them.
  package let authority: String
  package let host: String
  package let port: Int
  package var path: String

  init?(_ url: String) {
    let parts = url.split(separator: "/", maxSplits: 3, omittingEmptySubsequences: false)
    guard url.isHeaderValue, !url.contains(" "), parts.count >= 3, parts[1].isEmpty,
      ["http:", "https:"].contains(parts[0].lowercased())
    else { return nil }
    usesTLS = parts[0].lowercased() == "https:"
    authority = String(parts[2])
    path = "/" + parts.dropFirst(3).joined()
    var host = parts[2]
    if !host.hasSuffix("]"), let colon = host.lastIndex(of: ":") {
      guard let number = UInt16(host[colon...].dropFirst()), number > 0 else { return nil }
      port = Int(number)
      host = host[..<colon]
    } else {
      port = usesTLS ? 443 : 80
    }
    if host.hasPrefix("["), host.hasSuffix("]") { host = host.dropFirst().dropLast() }
    guard !host.isEmpty, !host.contains(where: { "@[]?#".contains($0) }) else { return nil }
    self.host = String(host)
  }
}

private struct Variables {
  let lookUp: (String) -> String?

  /// An empty variable counts as unset.
  subscript(suffix: String) -> Variable? {
    guard let value = lookUp("OTEL_" + suffix)?.withoutOuterSpace, !value.isEmpty else { return nil }
    return Variable(name: "OTEL_" + suffix, value: value)
  }

  /// The variable for traces takes precedence over the one for all signals.
  func exporter(_ suffix: String) -> Variable? {
    self["EXPORTER_OTLP_TRACES_" + suffix] ?? self["EXPORTER_OTLP_" + suffix]
  }

  func sampler() throws(TracingSettings.Invalid) -> TraceSampler {
    guard let name = self["TRACES_SAMPLER"] else { return TraceSampler() }
    let prefix = "parentbased_"
    var sampler = TraceSampler(followsParent: name.word.hasPrefix(prefix))
    switch name.word.dropFirst(sampler.followsParent ? prefix.count : 0) {
    case "always_on": break
    case "always_off": sampler.ratio = 0
    case "traceidratio":
      guard let argument = self["TRACES_SAMPLER_ARG"] else { break }
      guard let ratio = Double(argument.value), (0...1).contains(ratio) else {
        throw argument.invalid("a ratio from 0 to 1")
      }
      sampler.ratio = ratio
    default: throw name.invalid("always_on, always_off or traceidratio, optionally after parentbased_")
    }
    return sampler
  }
}

private struct Variable {
  let name: String
  let value: String

  var word: String { value.lowercased() }

  func invalid(_ expected: String) -> TracingSettings.Invalid {
    // Headers hold credentials.
    let shown = name.hasSuffix("HEADERS") ? "" : "=" + printable(value.utf8)
    return TracingSettings.Invalid(description: "\(name)\(shown): expected \(expected)")
  }

  func number() throws(TracingSettings.Invalid) -> Int {
    guard let number = Int(value), (1...1_000_000).contains(number) else { throw invalid("1 to 1000000") }
    return number
  }

  func pairs() throws(TracingSettings.Invalid) -> [String: String] {
    var pairs: [String: String] = [:]
    for item in value.split(separator: ",") {
      let parts = item.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(
        \.withoutOuterSpace)
      guard parts.count == 2, !parts[0].isEmpty, let value = parts[1].percentDecoded else {
        throw invalid("name=value,name=value with percent-encoded values")
      }
      pairs[parts[0]] = value
    }
    return pairs
  }

  func headers() throws(TracingSettings.Invalid) -> [String: String] {
    var headers: [String: String] = [:]
    for (name, value) in try pairs() {
      guard (name + value).isHeaderValue,
        name.allSatisfy({ $0.isLetter || $0.isNumber || "-_.".contains($0) })
      else {
        throw invalid("header names and values in printable ASCII")
      }
      headers[name.lowercased()] = value.withoutOuterSpace
    }
    return headers
  }
}

extension StringProtocol {
  var percentDecoded: String? {
    bytesOfPercentEncoding(utf8).flatMap { String(validating: $0, as: UTF8.self) }
  }

  var isHeaderValue: Bool { utf8.allSatisfy { (0x20...0x7e).contains($0) } }

  var withoutOuterSpace: String { String(trimming(while: \.isWhitespace)) }
}
