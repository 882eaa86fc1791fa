module conformance-go

// The oldest version that a function can name.
go 1.24

require millstream v0.0.0

replace millstream => ./sdk
