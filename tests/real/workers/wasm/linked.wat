;; Imports its state, and exports some of it again.
(module
  (import "env" "memory" (memory 1))
  (import "env" "table" (table 1 funcref))
  (import "env" "total" (global $total (mut i32)))
  (import "env" "step" (global $step i32))
  (import "env" "double" (func $double (param i32) (result i32)))
  (export "memory" (memory 0))
  (export "double" (func $double))
  (type $unary (func (param i32) (result i32)))
  (func $start (i32.store8 (i32.const 0) (call $double (global.get $step))))
  (start $start)
  (func (export "add")
    (global.set $total (i32.add (global.get $total) (call_indirect (type $unary) (global.get $step) (i32.const 0))))))
