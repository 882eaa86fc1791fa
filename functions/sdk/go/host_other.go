//go:build !wasip1

package millstream

// These definitions let editors, go vet and go test compile a function for the local machine.

func send([]byte) []byte { panic(errNotRunning) }

func lookUp(int, []byte) []byte { panic(errNotRunning) }
