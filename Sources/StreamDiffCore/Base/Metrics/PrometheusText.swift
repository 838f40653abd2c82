/// Writes the Prometheus text exposition format, version 0.0.4.
package struct PrometheusText {
  package static let contentType = "text/plain; version=0.0.4; charset=utf-8"

  package private(set) var text = ""

  package init(_ report: StatusReport) {
    for family in report.families {
      let metric = family.metric
      let needsSuffix = metric.kind == .counter && !metric.name.hasSuffix("_total")
      // Generic dashboards and alerts expect the standard names of the process metrics.
      let prefix = metric.name.hasPrefix("process_") ? "" : "streamdiff_"
      let name = "\(prefix)\(metric.name)\(needsSuffix ? "_total" : "")"
      text +=
        "# HELP \(name) \(Self.escaped(metric.help, isQuoted: false))\n# TYPE \(name) \(metric.kind.rawValue)\n"
      for series in family.series {
        let labels = series.labels.map { "\($0.key)=\"\(Self.escaped($0.value, isQuoted: true))\"" }.sorted()
        switch series.value {
        case .integer(let value): write(name, labels, "\(value)")
        case .number(let value): write(name, labels, value.isNaN ? "NaN" : "\(value)")
        case .histogram(let histogram): write(name, labels, histogram)
        }
      }
    }
  }

  private mutating func write(_ name: String, _ labels: [String], _ histogram: LatencyHistogram.Snapshot) {
    var total: UInt64 = 0
    for (bound, count) in zip(LatencyHistogram.bounds.map { "\($0)" } + ["+Inf"], histogram.counts) {
      total += count
      write("\(name)_bucket", labels + ["le=\"\(bound)\""], "\(total)")
    }
    write("\(name)_sum", labels, "\(histogram.seconds)")
    write("\(name)_count", labels, "\(total)")
  }

  private mutating func write(_ name: String, _ labels: [String], _ value: String) {
    text += labels.isEmpty ? "\(name) \(value)\n" : "\(name){\(labels.joined(separator: ","))} \(value)\n"
  }

  private static func escaped(_ text: String, isQuoted: Bool) -> String {
    var result = ""
    for scalar in text.unicodeScalars {
      switch scalar {
      case "\\": result += "\\\\"
      case "\n": result += "\\n"
      case "\"" where isQuoted: result += "\\\""
      default: result.unicodeScalars.append(scalar)
      }
    }
    return result
  }
}
