/// An enumeration whose cases are stored and sent by their positions. A new case goes last.
package protocol NumberedCase: CaseIterable, Equatable {}

extension NumberedCase {
  package init?(number: UInt32) {
    guard let found = Self.allCases.dropFirst(Int(number)).first else { return nil }
    self = found
  }

  package var number: UInt32 { UInt32(Self.allCases.prefix { $0 != self }.count) }
}
