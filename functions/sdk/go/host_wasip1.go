package millstream

// This file is the interface to adapter.wat, which holds the data from the host until read copies
// it. The host therefore never calls Go's allocator, whose garbage collector would call the host.

import (
	"log"
	"os"
	"sync"
	"unsafe"
)

//go:wasmimport millstream read
func hostRead(to *byte, from, length uint32)

//go:wasmimport millstream refuse
func hostRefuse(message *byte, length uint32)

//go:wasmimport millstream emit
func hostEmit(batch *byte, length uint32)

//go:wasmimport millstream send
func hostSend(requests *byte, length uint32) uint64

//go:wasmimport millstream get
func hostGet(table uint32, keys *byte, length uint32) uint64

func init() {
	// The function's log adds the time, and counts standard error as errors.
	log.SetFlags(0)
	log.SetOutput(os.Stdout)
}

//go:wasmexport configure
func exportConfigure(settings, settingsLength, context, contextLength uint32) {
	if err := configure(read(settings, settingsLength), read(context, contextLength)); err != nil {
		message := validUTF8(err.Error())
		hostRefuse(unsafe.SliceData(message), uint32(len(message)))
	}
}

//go:wasmexport process
func exportProcess(batch, length uint32) {
	output := process(read(batch, length))
	hostEmit(unsafe.SliceData(output), uint32(len(output)))
}

func send(requests []byte) []byte {
	adapter.Lock()
	defer adapter.Unlock()
	list := hostSend(unsafe.SliceData(requests), uint32(len(requests)))
	return read(uint32(list), uint32(list>>32))
}

func lookUp(table int, keys []byte) []byte {
	adapter.Lock()
	defer adapter.Unlock()
	list := hostGet(uint32(table), unsafe.SliceData(keys), uint32(len(keys)))
	return read(uint32(list), uint32(list>>32))
}

// adapter is held from a call until its result is read, because the next call overwrites it.
var adapter sync.Mutex

func read(from, length uint32) []byte {
	data := make([]byte, length)
	hostRead(unsafe.SliceData(data), from, length)
	return data
}
