module function/drop-duplicates

go 1.27

require millstream v0.0.0

replace millstream => ./sdk
