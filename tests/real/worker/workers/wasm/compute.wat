;; The benchmark's work: memory accesses, calls and floating point in similar shares.
(module
  (memory 16)
  (func $sieve (param $limit i32) (result i32) (local $number i32) (local $multiple i32) (local $primes i32)
    (memory.fill (i32.const 0) (i32.const 0) (local.get $limit))
    (local.set $number (i32.const 2))
    (loop $numbers
      (if (i32.eqz (i32.load8_u (local.get $number)))
        (then
          (local.set $primes (i32.add (local.get $primes) (i32.const 1)))
          (local.set $multiple (local.get $number))
          (loop $multiples
            (i32.store8 (local.get $multiple) (i32.const 1))
            (local.set $multiple (i32.add (local.get $multiple) (local.get $number)))
            (br_if $multiples (i32.lt_u (local.get $multiple) (local.get $limit))))))
      (local.set $number (i32.add (local.get $number) (i32.const 1)))
      (br_if $numbers (i32.lt_u (local.get $number) (local.get $limit))))
    (local.get $primes))
  (func $fibonacci (param $index i32) (result i32)
    (if (result i32) (i32.lt_u (local.get $index) (i32.const 2))
      (then (local.get $index))
      (else (i32.add
        (call $fibonacci (i32.sub (local.get $index) (i32.const 1)))
        (call $fibonacci (i32.sub (local.get $index) (i32.const 2)))))))
  (func $logistic (param $steps i32) (result i32) (local $x f64)
    (local.set $x (f64.const 0.5))
    (loop $next
      (local.set $x (f64.mul (f64.mul (f64.const 3.9) (local.get $x)) (f64.sub (f64.const 1) (local.get $x))))
      (br_if $next (local.tee $steps (i32.sub (local.get $steps) (i32.const 1)))))
    (i32.trunc_f64_s (f64.mul (local.get $x) (f64.const 1000))))
  (export "sieve" (func $sieve))
  (export "fibonacci" (func $fibonacci))
  (export "logistic" (func $logistic)))
