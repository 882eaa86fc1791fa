module millstream

// Go refuses to build a function whose go.mod names an older version than this.
go 1.24
