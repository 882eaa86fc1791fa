;; Turns the core module of Go's compiler into a component of transform-2.0.0, so that a function
;; in Go needs no other tool. `function build` replaces the first module by Go's.
;;
;; After a change: wasm-tools strip --all adapter.wat -o adapter.wasm
(component
  (core module $Go
    (memory (export "memory") 0)
    (func (export "_initialize"))
    (func (export "configure") (param i32 i32 i32 i32))
    (func (export "process") (param i32 i32)))

  (import "millstream:transform/sink@2.0.0" (instance $sink
    (export "emit" (func (param "batch" (list u8))))))
  (import "millstream:transform/http@2.0.0" (instance $http
    (export "send" (func (param "requests" (list u8)) (result (list u8))))))
  (import "millstream:transform/tables@2.0.0" (instance $tables
    (export "get" (func (param "table" u32) (param "keys" (list u8)) (result (list u8))))))
  (import "wasi:clocks/monotonic-clock@0.2.0" (instance $monotonic
    (export "now" (func (result u64)))))
  (import "wasi:clocks/wall-clock@0.2.0" (instance $wall
    (type $fields (record (field "seconds" u64) (field "nanoseconds" u32)))
    (export "datetime" (type $datetime (eq $fields)))
    (export "now" (func (result $datetime)))))
  (import "wasi:random/random@0.2.0" (instance $random
    (export "get-random-u64" (func (result u64)))))
  (import "wasi:io/error@0.2.0" (instance $errors
    (export "error" (type (sub resource)))))
  (alias export $errors "error" (type $error))
  (import "wasi:io/streams@0.2.0" (instance $streams
    (export "output-stream" (type $stream (sub resource)))
    (type $cases (variant (case "last-operation-failed" (own $error)) (case "closed")))
    (export "stream-error" (type $failure (eq $cases)))
    (export "[method]output-stream.blocking-write-and-flush"
      (func (param "self" (borrow $stream)) (param "contents" (list u8)) (result (result (error $failure)))))))
  (alias export $streams "output-stream" (type $stream))
  (import "wasi:cli/stdout@0.2.0" (instance $stdout
    (export "get-stdout" (func (result (own $stream))))))
  (import "wasi:cli/stderr@0.2.0" (instance $stderr
    (export "get-stderr" (func (result (own $stream))))))

  ;; The memory for all data from and to the host:
  ;;      0  results of imports
  ;;     16  result of the exports; all zero is success
  ;;     32  handles of standard output and error
  ;;   4096  text for these streams
  ;;   8192  lists, which are valid until the next call that passes a list
  (core module $Buffer
    (memory (export "memory") 1)
    ;; The two copy functions of $Exports, which can exist only after Go's memory.
    (table (export "table") 2 funcref)
    (global $end (mut i32) (i32.const 8192))
    (func (export "reset") (global.set $end (i32.const 8192)))
    (func (export "realloc") (param i32 i32 i32) (param $length i32) (result i32)
      (local $missing i32)
      (global.get $end)
      (global.set $end (i32.add (global.get $end) (local.get $length)))
      (local.set $missing (i32.sub (i32.shr_u (global.get $end) (i32.const 16)) (memory.size)))
      (if (i32.ge_s (local.get $missing) (i32.const 0))
        (then (drop (memory.grow (i32.add (local.get $missing) (i32.const 1))))))))
  (core instance $buffer (instantiate $Buffer))
  (alias core export $buffer "memory" (core memory $memory))
  (alias core export $buffer "realloc" (core func $realloc))

  (core func $emit (canon lower (func $sink "emit") (memory $memory)))
  (core func $send (canon lower (func $http "send") (memory $memory) (realloc $realloc)))
  (core func $get (canon lower (func $tables "get") (memory $memory) (realloc $realloc)))
  (core func $monotonic (canon lower (func $monotonic "now")))
  (core func $wall (canon lower (func $wall "now") (memory $memory)))
  (core func $random (canon lower (func $random "get-random-u64")))
  (core func $stdout (canon lower (func $stdout "get-stdout")))
  (core func $stderr (canon lower (func $stderr "get-stderr")))
  (core func $write
    (canon lower (func $streams "[method]output-stream.blocking-write-and-flush") (memory $memory)))

  ;; The imports of Go's module: those of host_wasip1.go, and WASI preview 1.
  (core module $Imports
    (import "buffer" "memory" (memory 1))
    (import "buffer" "table" (table 2 funcref))
    (import "buffer" "reset" (func $reset))
    (import "buffer" "realloc" (func $realloc (param i32 i32 i32 i32) (result i32)))
    (import "host" "emit" (func $emit (param i32 i32)))
    (import "host" "send" (func $send (param i32 i32 i32)))
    (import "host" "get" (func $get (param i32 i32 i32 i32)))
    (import "host" "monotonic" (func $monotonic (result i64)))
    (import "host" "wall" (func $wall (param i32)))
    (import "host" "random" (func $random (result i64)))
    (import "host" "stdout" (func $stdout (result i32)))
    (import "host" "stderr" (func $stderr (result i32)))
    (import "host" "write" (func $write (param i32 i32 i32 i32)))

    ;; Both take destination, source and length.
    (func $to_go (export "read") (param i32 i32 i32)
      (call_indirect (param i32 i32 i32) (local.get 0) (local.get 1) (local.get 2) (i32.const 0)))
    (func $from_go (param i32 i32 i32)
      (call_indirect (param i32 i32 i32) (local.get 0) (local.get 1) (local.get 2) (i32.const 1)))
    ;; Stores the low bytes of a number in Go's memory.
    (func $store (param $to i32) (param $number i64) (param $bytes i32)
      (i64.store (i32.const 0) (local.get $number))
      (call $to_go (local.get $to) (i32.const 0) (local.get $bytes)))
    ;; Copies a list from Go's memory, and returns its address.
    (func $list (param $from i32) (param $length i32) (result i32)
      (local $to i32)
      (call $reset)
      (local.tee $to (call $realloc (i32.const 0) (i32.const 0) (i32.const 1) (local.get $length)))
      (call $from_go (local.get $to) (local.get $from) (local.get $length)))

    (func (export "refuse") (param i32 i32)
      (i32.store (i32.const 16) (i32.const 1))
      (i32.store (i32.const 20) (call $list (local.get 0) (local.get 1)))
      (i32.store (i32.const 24) (local.get 1)))
    (func (export "emit") (param i32 i32)
      (call $emit (call $list (local.get 0) (local.get 1)) (local.get 1)))
    ;; These two return the address of a list in the low half, and its length in the high half.
    (func (export "send") (param i32 i32) (result i64)
      (call $send (call $list (local.get 0) (local.get 1)) (local.get 1) (i32.const 0))
      (i64.load (i32.const 0)))
    (func (export "get") (param i32 i32 i32) (result i64)
      (call $get (local.get 0) (call $list (local.get 1) (local.get 2)) (local.get 2) (i32.const 0))
      (i64.load (i32.const 0)))

    (func (export "clock_time_get") (param $clock i32) (param i64) (param $to i32) (result i32)
      (call $store (local.get $to)
        (if (result i64) (local.get $clock)
          (then (call $monotonic))
          (else
            (call $wall (i32.const 0))
            (i64.add (i64.mul (i64.load (i32.const 0)) (i64.const 1000000000)) (i64.load32_u (i32.const 8)))))
        (i32.const 8))
      (i32.const 0))
    (func (export "random_get") (param $to i32) (param $left i32) (result i32)
      (loop $next
        (call $store (local.get $to) (call $random) (call $min (local.get $left) (i32.const 8)))
        (local.set $to (i32.add (local.get $to) (i32.const 8)))
        (br_if $next (i32.gt_s (local.tee $left (i32.sub (local.get $left) (i32.const 8))) (i32.const 0))))
      (i32.const 0))
    ;; Writes at most 4096 bytes of the first vector. Go calls again for the rest.
    (func (export "fd_write") (param $fd i32) (param $vectors i32) (param i32) (param $written i32) (result i32)
      (local $length i32)
      (if (i32.eqz (i32.load (i32.const 32)))
        (then (i32.store (i32.const 32) (call $stdout)) (i32.store (i32.const 36) (call $stderr))))
      (call $from_go (i32.const 0) (local.get $vectors) (i32.const 8))
      (local.set $length (call $min (i32.load (i32.const 4)) (i32.const 4096)))
      (call $from_go (i32.const 4096) (i32.load (i32.const 0)) (local.get $length))
      (call $write (i32.load (select (i32.const 32) (i32.const 36) (i32.eq (local.get $fd) (i32.const 1))))
        (i32.const 4096) (local.get $length) (i32.const 0))
      (call $store (local.get $written) (i64.extend_i32_u (local.get $length)) (i32.const 4))
      (i32.const 0))
    (func $min (param i32 i32) (result i32)
      (select (local.get 0) (local.get 1) (i32.lt_u (local.get 0) (local.get 1))))
    ;; Returns at once without events, so a sleep counts as CPU time.
    (func (export "poll_oneoff") (param i32 i32 i32) (param $events i32) (result i32)
      (call $store (local.get $events) (i64.const 0) (i32.const 4))
      (i32.const 0))
    ;; Packages read os.Args[0] when they start, so there is one argument: "f".
    (func (export "args_sizes_get") (param $count i32) (param $bytes i32) (result i32)
      (call $store (local.get $count) (i64.const 1) (i32.const 4))
      (call $store (local.get $bytes) (i64.const 2) (i32.const 4))
      (i32.const 0))
    (func (export "args_get") (param $pointers i32) (param $text i32) (result i32)
      (call $store (local.get $pointers) (i64.extend_i32_u (local.get $text)) (i32.const 4))
      (call $store (local.get $text) (i64.const 0x66) (i32.const 2))
      (i32.const 0))
    (func (export "environ_sizes_get") (param $count i32) (param $bytes i32) (result i32)
      (call $store (local.get $count) (i64.const 0) (i32.const 4))
      (call $store (local.get $bytes) (i64.const 0) (i32.const 4))
      (i32.const 0))
    (func (export "environ_get") (param i32 i32) (result i32) i32.const 0)
    (func (export "sched_yield") (result i32) i32.const 0)
    (func (export "proc_exit") (param i32) unreachable)

    ;; A function has no files or sockets: EBADF.
    (func (export "fd_close") (param i32) (result i32) i32.const 8)
    (func (export "fd_fdstat_get") (param i32 i32) (result i32) i32.const 8)
    (func (export "fd_fdstat_set_flags") (param i32 i32) (result i32) i32.const 8)
    (func (export "fd_fdstat_set_rights") (param i32 i64 i64) (result i32) i32.const 8)
    (func (export "fd_filestat_get") (param i32 i32) (result i32) i32.const 8)
    (func (export "fd_filestat_set_size") (param i32 i64) (result i32) i32.const 8)
    (func (export "fd_pread") (param i32 i32 i32 i64 i32) (result i32) i32.const 8)
    (func (export "fd_prestat_dir_name") (param i32 i32 i32) (result i32) i32.const 8)
    (func (export "fd_prestat_get") (param i32 i32) (result i32) i32.const 8)
    (func (export "fd_pwrite") (param i32 i32 i32 i64 i32) (result i32) i32.const 8)
    (func (export "fd_read") (param i32 i32 i32 i32) (result i32) i32.const 8)
    (func (export "fd_readdir") (param i32 i32 i32 i64 i32) (result i32) i32.const 8)
    (func (export "fd_seek") (param i32 i64 i32 i32) (result i32) i32.const 8)
    (func (export "fd_sync") (param i32) (result i32) i32.const 8)
    (func (export "path_create_directory") (param i32 i32 i32) (result i32) i32.const 8)
    (func (export "path_filestat_get") (param i32 i32 i32 i32 i32) (result i32) i32.const 8)
    (func (export "path_filestat_set_times") (param i32 i32 i32 i32 i64 i64 i32) (result i32) i32.const 8)
    (func (export "path_link") (param i32 i32 i32 i32 i32 i32 i32) (result i32) i32.const 8)
    (func (export "path_open") (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32) i32.const 8)
    (func (export "path_readlink") (param i32 i32 i32 i32 i32 i32) (result i32) i32.const 8)
    (func (export "path_remove_directory") (param i32 i32 i32) (result i32) i32.const 8)
    (func (export "path_rename") (param i32 i32 i32 i32 i32 i32) (result i32) i32.const 8)
    (func (export "path_symlink") (param i32 i32 i32 i32 i32) (result i32) i32.const 8)
    (func (export "path_unlink_file") (param i32 i32 i32) (result i32) i32.const 8)
    (func (export "sock_accept") (param i32 i32 i32) (result i32) i32.const 8)
    (func (export "sock_shutdown") (param i32 i32) (result i32) i32.const 8))
  (core instance $imports (instantiate $Imports
    (with "buffer" (instance $buffer))
    (with "host" (instance
      (export "emit" (func $emit))
      (export "send" (func $send))
      (export "get" (func $get))
      (export "monotonic" (func $monotonic))
      (export "wall" (func $wall))
      (export "random" (func $random))
      (export "stdout" (func $stdout))
      (export "stderr" (func $stderr))
      (export "write" (func $write))))))

  ;; Go imports some functions twice, which a component does not allow. The build therefore counts
  ;; up the last character of the module name for each repetition.
  (core instance $go (instantiate $Go
    (with "millstream" (instance $imports))
    (with "wasi_snapshot_preview1" (instance $imports))
    (with "wasi_snapshot_preview2" (instance $imports))
    (with "wasi_snapshot_preview3" (instance $imports))))

  (core module $Exports
    (import "buffer" "memory" (memory $buffer 1))
    (import "buffer" "table" (table 2 funcref))
    (import "buffer" "reset" (func $reset))
    (import "go" "memory" (memory $go 0))
    (import "go" "_initialize" (func $initialize))
    (import "go" "configure" (func $configure (param i32 i32 i32 i32)))
    (import "go" "process" (func $process (param i32 i32)))
    (elem (i32.const 0) $to_go $from_go)
    (func $to_go (param i32 i32 i32) (memory.copy $go $buffer (local.get 0) (local.get 1) (local.get 2)))
    (func $from_go (param i32 i32 i32) (memory.copy $buffer $go (local.get 0) (local.get 1) (local.get 2)))
    (func (export "configure") (param i32 i32 i32 i32) (result i32)
      (call $initialize)
      (call $configure (local.get 0) (local.get 1) (local.get 2) (local.get 3))
      (i32.const 16))
    (func (export "process") (param i32 i32) (result i32)
      (call $process (local.get 0) (local.get 1))
      (call $reset)
      (i32.const 16)))
  (core instance $exports (instantiate $Exports
    (with "buffer" (instance $buffer))
    (with "go" (instance $go))))

  (func $configure (param "settings" string) (param "context" string) (result (result (error string)))
    (canon lift (core func $exports "configure") (memory $memory) (realloc $realloc)))
  (func $process (param "batch" (list u8)) (result (result (error string)))
    (canon lift (core func $exports "process") (memory $memory) (realloc $realloc)))
  (instance $transform
    (export "configure" (func $configure))
    (export "process" (func $process)))
  (export "millstream:transform/transform@2.0.0" (instance $transform)))
