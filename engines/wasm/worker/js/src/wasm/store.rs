//! A wasmtime store that JavaScript owns, and that it can enter again from an imported function.

use std::{
    cell::{Cell, RefCell},
    mem,
    ptr::NonNull,
    rc::{Rc, Weak},
};

use rquickjs::{
    ArrayBuffer, ArrayBufferSource, Class, Ctx, Exception, FromJs, Function, JsLifetime, Object, Persistent, Result,
    class::{JsClass, Readable, Trace, Tracer},
    function::{Args, Constructor, IntoArgs},
    qjs,
};
use rustc_hash::FxHashMap;
use wasmtime::{AsContextMut, Extern, Instance, Memory, RootScope, Store, StoreContextMut, Tag};

use super::{
    exception::{self, Failure, Outcome},
    interrupt::PollGuard,
    limiter::StoreLimiter,
    value::{self, References},
};
use crate::runtime::interrupter;

/// The estimated size of an empty store.
const STORE_BYTES: usize = 8 << 10;
/// The estimated size of a function, global or other item, with its entries here.
pub(super) const ITEM_BYTES: usize = 256;

thread_local! {
    /// The isolate's context, from its first store until [`clear`].
    static CONTEXT: Cell<Option<NonNull<qjs::JSContext>>> = const { Cell::new(None) };
    static STORES: RefCell<Vec<Weak<SharedStore>>> = const { RefCell::new(Vec::new()) };
}

/// A store that a caller further up the stack has lent to the script that it runs. The lifetime is erased.
type Loan = Option<NonNull<StoreContextMut<'static, StoreData>>>;

/// Changes a loan until it is dropped.
struct LoanGuard<'a> {
    cell: &'a Cell<Loan>,
    previous: Loan,
}

impl<'a> LoanGuard<'a> {
    fn replace(cell: &'a Cell<Loan>, loan: Loan) -> Self {
        let previous = cell.replace(loan);
        LoanGuard { cell, previous }
    }
}

impl Drop for LoanGuard<'_> {
    fn drop(&mut self) {
        self.cell.set(self.previous);
    }
}

pub(super) struct StoreData {
    pub(super) limiter: StoreLimiter,
    pub(super) references: References,
    /// The items that JavaScript knows, by index.
    items: Vec<Extern>,
    /// The indexes of functions and memories by address, and of tags, so that each has one JavaScript object.
    addresses: FxHashMap<usize, usize>,
    tags: Vec<(Tag, usize)>,
    /// The host, only while the store is entered. Otherwise it could never be collected.
    host: Option<Persistent<Object<'static>>>,
    loan: Rc<Cell<Loan>>,
}

struct SharedStore {
    /// Declared first, so that the guards are dropped before their memories.
    polls: RefCell<Vec<PollGuard>>,
    /// `None` after [`clear`].
    store: RefCell<Option<Store<StoreData>>>,
    loan: Rc<Cell<Loan>>,
}

/// The `handle` of a host.
pub(super) struct StoreHandle(Rc<SharedStore>);

// SAFETY: the type has no lifetime to change.
#[allow(unsafe_code)]
unsafe impl JsLifetime<'_> for StoreHandle {
    type Changed<'to> = StoreHandle;
}

impl<'js> Trace<'js> for StoreHandle {
    fn trace<'a>(&self, _: Tracer<'a, 'js>) {}
}

impl<'js> JsClass<'js> for StoreHandle {
    const NAME: &'static str = "StoreHandle";
    type Mutable = Readable;

    fn constructor(_: &Ctx<'js>) -> Result<Option<Constructor<'js>>> {
        Ok(None)
    }
}

fn shared_store<'js>(host: &Object<'js>) -> Result<Rc<SharedStore>> {
    let handle: Class<'js, StoreHandle> = host.get("handle")?;
    let shared = Rc::clone(&handle.try_borrow()?.0);
    Ok(shared)
}

/// Returns the handle of a new store.
pub(super) fn create(ctx: Ctx<'_>) -> Result<Class<'_, StoreHandle>> {
    let engine = qd_wasm::polled_engine().map_err(|error| Exception::throw_internal(&ctx, &error.to_string()))?;
    CONTEXT.set(Some(ctx.as_raw()));
    let mut limiter = StoreLimiter::new(engine);
    limiter
        .charge(STORE_BYTES)
        .map_err(|error| Exception::throw_internal(&ctx, &error.to_string()))?;
    let loan = Rc::new(Cell::new(None));
    let data = StoreData {
        limiter,
        references: References::default(),
        items: Vec::new(),
        addresses: FxHashMap::default(),
        tags: Vec::new(),
        host: None,
        loan: Rc::clone(&loan),
    };
    let mut store = Store::new(engine, data);
    store.limiter(|data| &mut data.limiter);
    let shared = Rc::new(SharedStore {
        polls: RefCell::default(),
        store: RefCell::new(Some(store)),
        loan,
    });
    STORES.with_borrow_mut(|stores| {
        stores.retain(|store| store.strong_count() > 0);
        stores.push(Rc::downgrade(&shared));
    });
    Class::instance(ctx, StoreHandle(shared))
}

/// Frees every store of this thread.
///
/// # Safety
/// No buffer from [`Access::buffer`] may be read or written afterwards.
#[allow(unsafe_code)]
pub(super) unsafe fn clear() {
    CONTEXT.set(None);
    for shared in STORES.take().iter().filter_map(Weak::upgrade) {
        drop(shared.polls.take());
        drop(shared.store.take());
    }
}

/// Gives one of wasmtime's callbacks the isolate's context. Returns `None` if the isolate has no store.
#[allow(unsafe_code)]
pub(super) fn with_context<T>(work: impl for<'js> FnOnce(Ctx<'js>) -> T) -> Option<T> {
    // SAFETY: stores are used only by native functions, during which this thread holds the runtime's lock. `clear`
    // removes the pointer before the context is freed, and no value can outlive `work` with this lifetime.
    CONTEXT.get().map(|context| work(unsafe { Ctx::from_raw(context) }))
}

/// Runs `work` on a host's store. An error of wasmtime, other than a trap, is thrown as the class `error_class`.
#[allow(unsafe_code)]
pub(super) fn enter<'js, T>(
    host: &Object<'js>,
    error_class: &str,
    work: impl FnOnce(&mut Access<'_, 'js>) -> Outcome<T>,
) -> Result<T> {
    let ctx = host.ctx();
    let shared = shared_store(host)?;
    let in_use = || Exception::throw_internal(ctx, "the WebAssembly store is already in use");
    let loan = LoanGuard::replace(&shared.loan, None);
    let mut borrowed;
    let store = if let Some(mut lent) = loan.previous {
        // SAFETY: only `Access::run_script` sets a loan. It is further up this thread's stack, has exclusive access,
        // and does not use it until its script returns. The loan was taken out above, so there is no second borrower.
        unsafe { lent.as_mut() }.as_context_mut()
    } else {
        borrowed = shared.store.try_borrow_mut().map_err(|_| in_use())?;
        borrowed.as_mut().ok_or_else(in_use)?.as_context_mut()
    };
    let mut roots = RootScope::new(store);
    let mut access = Access {
        store: roots.as_context_mut(),
        host: host.clone(),
    };
    let saved = Persistent::save(ctx, host.clone());
    let outer = access.store.data_mut().host.replace(saved);
    let result = work(&mut access).map_err(|failure| exception::to_js(&mut access, failure, error_class));
    let updated = access.update_host();
    access.store.data_mut().host = outer;
    let value = result.map_err(|thrown| ctx.throw(thrown))?;
    updated.map(|()| value)
}

/// Runs `work` for a function that WebAssembly has called.
pub(super) fn reenter(
    store: StoreContextMut<'_, StoreData>,
    work: impl FnOnce(&mut Access<'_, '_>) -> Outcome<()>,
) -> wasmtime::Result<()> {
    let not_entered = || wasmtime::Error::msg("the WebAssembly store was not entered");
    let saved = store.data().host.clone().ok_or_else(not_entered)?;
    let result = with_context(move |ctx| {
        let host = saved.restore(&ctx).map_err(|_| not_entered())?;
        let mut access = Access { store, host };
        work(&mut access).map_err(|failure| exception::to_wasm(&mut access, failure))
    });
    result.unwrap_or_else(|| Err(not_entered()))
}

/// Exclusive access to a store and its host.
pub(super) struct Access<'a, 'js> {
    pub(super) store: StoreContextMut<'a, StoreData>,
    pub(super) host: Object<'js>,
}

impl<'js> Access<'_, 'js> {
    pub(super) fn ctx(&self) -> Ctx<'js> {
        self.host.ctx().clone()
    }

    /// Runs JavaScript, which may enter the store meanwhile.
    pub(super) fn run_script<T>(&mut self, script: impl FnOnce() -> T) -> T {
        let cell = Rc::clone(&self.store.data().loan);
        let _loan = LoanGuard::replace(&cell, Some(NonNull::from(&mut self.store).cast()));
        script()
    }

    /// Calls a method of the host.
    pub(super) fn call_host<T: FromJs<'js>>(&mut self, name: &str, arguments: impl IntoArgs<'js>) -> Result<T> {
        let method: Function<'js> = self.host.get(name)?;
        let mut call = Args::new(self.ctx(), arguments.num_args());
        call.this(self.host.clone())?;
        arguments.into_args(&mut call)?;
        self.run_script(|| method.call_arg(call))
    }

    /// Detaches the buffers of the memories that have grown, and releases unused references. Scripts run after this.
    pub(super) fn update_host(&mut self) -> Result<()> {
        if mem::take(&mut self.store.data_mut().limiter.has_grown) {
            self.call_host::<()>("detachBuffers", ())
                .inspect_err(|_| self.store.data_mut().limiter.has_grown = true)?;
        }
        value::release_references(self)
    }

    /// Returns the index of an item, and adds the item if it is new.
    pub(super) fn index_of(&mut self, item: impl Into<Extern>) -> Outcome<usize> {
        let item: Extern = item.into();
        let address = match &item {
            Extern::Func(function) => Some(function.to_raw(&mut self.store).addr()),
            Extern::Memory(memory) => Some(memory.data_ptr(&self.store).addr()),
            _ => None,
        };
        let data = self.store.data();
        let known = if let Extern::Tag(tag) = &item {
            let entry = data.tags.iter().find(|(other, _)| Tag::eq(tag, other, &self.store));
            entry.map(|(_, index)| *index)
        } else {
            address.and_then(|address| data.addresses.get(&address).copied())
        };
        if let Some(index) = known {
            return Ok(index);
        }
        let data = self.store.data_mut();
        data.limiter.charge(ITEM_BYTES)?;
        let index = data.items.len();
        data.addresses.extend(address.map(|address| (address, index)));
        if let Extern::Tag(tag) = &item {
            data.tags.push((*tag, index));
        }
        data.items.push(item);
        Ok(index)
    }

    /// Returns the item at `index` as the type that `select` accepts, such as `Extern::into_func`.
    pub(super) fn item<T>(&self, index: usize, select: fn(Extern) -> Option<T>) -> Outcome<T> {
        let item = self.store.data().items.get(index).cloned();
        item.and_then(select)
            .ok_or_else(|| Failure::message("WebAssembly object not found"))
    }

    /// Lets an instance run until the watchdog stops it.
    #[allow(unsafe_code)]
    pub(super) fn make_interruptible(&mut self, instance: Instance) -> Outcome<()> {
        let memory = instance.get_memory(&mut self.store, qd_wasm::POLL_MEMORY_EXPORT);
        let memory = memory.filter(|memory| memory.data_size(&self.store) == qd_wasm::POLL_MEMORY_BYTES);
        let memory = memory.ok_or_else(|| Failure::message("the WebAssembly module cannot be interrupted"))?;
        let shared = shared_store(&self.host)?;
        memory.data_mut(&mut self.store).fill(1);
        // SAFETY: the size was checked, the memory cannot grow, and scripts never see it. It lives as long as the store,
        // whose guards are dropped before it.
        let guard = unsafe { PollGuard::new(interrupter(), memory.data_ptr(&self.store)) };
        shared.polls.borrow_mut().push(guard);
        Ok(())
    }

    /// Returns an `ArrayBuffer` over the bytes that a memory has now.
    pub(super) fn buffer(&self, memory: Memory) -> Result<ArrayBuffer<'js>> {
        let source = MemorySource {
            start: memory.data_ptr(&self.store),
            length: memory.data_size(&self.store),
            _owner: shared_store(&self.host)?,
        };
        ArrayBuffer::from_source(self.ctx(), source)
    }
}

struct MemorySource {
    start: *mut u8,
    length: usize,
    _owner: Rc<SharedStore>,
}

// SAFETY: `_owner` keeps the memory mapped until `clear`, after which no script runs. A memory never shrinks, and the
// limiter keeps it inside its reservation, so it never moves. The bytes thus stay valid even if a script keeps the
// buffer from being detached. Only this thread uses them, and never while Rust holds a reference to them.
#[allow(unsafe_code)]
unsafe impl ArrayBufferSource for MemorySource {
    fn as_ptr(&self) -> *mut u8 {
        self.start
    }

    fn len(&self) -> usize {
        self.length
    }
}
