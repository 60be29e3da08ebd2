//! Obtains Kerberos tickets through MIT Kerberos, and makes librdkafka's threads use them.
//!
//! librdkafka would run `kinit` through a shell, and keep one principal for the whole process. Here each login has its
//! own ticket cache instead. GSSAPI keeps the name of its cache per thread, and librdkafka authenticates on the thread
//! that created the connection's socket, so the socket callback selects the cache.
//!
//! The Kerberos library is loaded on first use. Cyrus SASL's GSSAPI module depends on it, so it needs no separate
//! package, and a worker that does not use Kerberos runs without it.

use std::ffi::{CStr, CString, c_char, c_void};
use std::mem::MaybeUninit;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use super::text::copy_c_string;
use crate::kafka::login::{Login, LoginFailure};

/// How long a new connection waits for the first ticket of its login.
const FIRST_TICKET_TIMEOUT: Duration = Duration::from_secs(5);

/// The first code of the library's error table, which starts with the codes of RFC 4120.
const ERROR_BASE: i32 = -1_765_328_384;
/// The errors that a retry does not fix: the KDC does not know the principal or has locked it, the key has expired or is
/// wrong, or the keytab has no key for the principal.
const PERMANENT_ERRORS: [i32; 8] = [6, 18, 23, 24, 25, 31, 181, 210];

/// A pointer to one of the library's opaque types.
type Handle = *mut c_void;

/// `krb5_keyblock`.
#[repr(C)]
struct Key {
    magic: i32,
    encryption_type: i32,
    length: u32,
    contents: *mut u8,
}

/// `krb5_data`.
#[repr(C)]
struct Data {
    magic: i32,
    length: u32,
    data: *mut c_char,
}

/// `krb5_creds`. Times are seconds since the epoch.
#[repr(C)]
struct RawTicket {
    magic: i32,
    client: Handle,
    server: Handle,
    key: Key,
    auth_time: u32,
    start_time: u32,
    end_time: u32,
    renew_until: u32,
    is_session_key: u32,
    flags: i32,
    addresses: Handle,
    ticket: Data,
    second_ticket: Data,
    authorization_data: Handle,
}

/// Declares `Library`, which has a pointer to each of these functions.
macro_rules! library {
    ($(fn $name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        struct Library {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        impl Library {
            fn load() -> Option<Library> {
                // SAFETY: the names are C strings, and each function has the signature that `krb5.h` or `gssapi_krb5.h`
                // declares. The library is never unloaded. Symbols are also found in its dependency, libkrb5.
                unsafe {
                    let library = libc::dlopen(c"libgssapi_krb5.so.2".as_ptr(), libc::RTLD_NOW);
                    if library.is_null() {
                        return None;
                    }
                    Some(Library {
                        $($name: std::mem::transmute::<Handle, Option<unsafe extern "C" fn($($argument),*) $(-> $result)?>>(
                            libc::dlsym(library, concat!(stringify!($name), "\0").as_ptr().cast()),
                        )?,)*
                    })
                }
            }
        }
    };
}

library! {
    fn gss_krb5_ccache_name(*mut u32, *const c_char, *mut *const c_char) -> u32;
    fn krb5_init_context(*mut Handle) -> i32;
    fn krb5_free_context(Handle);
    fn krb5_get_error_message(Handle, i32) -> *const c_char;
    fn krb5_free_error_message(Handle, *const c_char);
    fn krb5_parse_name(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_unparse_name(Handle, Handle, *mut *mut c_char) -> i32;
    fn krb5_free_unparsed_name(Handle, *mut c_char);
    fn krb5_principal_compare(Handle, Handle, Handle) -> u32;
    fn krb5_free_principal(Handle, Handle);
    fn krb5_kt_resolve(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_kt_default(Handle, *mut Handle) -> i32;
    fn krb5_kt_close(Handle, Handle) -> i32;
    fn krb5_cc_default_name(Handle) -> *const c_char;
    fn krb5_cc_resolve(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_cc_new_unique(Handle, *const c_char, *const c_char, *mut Handle) -> i32;
    fn krb5_cc_initialize(Handle, Handle, Handle) -> i32;
    fn krb5_cc_store_cred(Handle, Handle, *mut RawTicket) -> i32;
    fn krb5_cc_move(Handle, Handle, Handle) -> i32;
    fn krb5_cc_start_seq_get(Handle, Handle, *mut Handle) -> i32;
    fn krb5_cc_next_cred(Handle, Handle, *mut Handle, *mut RawTicket) -> i32;
    fn krb5_cc_end_seq_get(Handle, Handle, *mut Handle) -> i32;
    fn krb5_cc_close(Handle, Handle) -> i32;
    fn krb5_cc_destroy(Handle, Handle) -> i32;
    fn krb5_get_init_creds_keytab(Handle, *mut RawTicket, Handle, Handle, i32, *const c_char, Handle) -> i32;
    fn krb5_get_renewed_creds(Handle, *mut RawTicket, Handle, Handle, *const c_char) -> i32;
    fn krb5_free_cred_contents(Handle, *mut RawTicket);
}

static LIBRARY: LazyLock<Option<Library>> = LazyLock::new(Library::load);

/// Prepares the calling librdkafka thread to authenticate a new connection. Returns `false` if there is no valid ticket.
pub(super) fn prepare_connection(login: &Login) -> bool {
    let (Some(library), Some(cache)) = (&*LIBRARY, &login.renewal.ticket_cache) else { return false };
    let mut minor_status = 0;
    // SAFETY: the call copies the name to thread-local storage, and the previous name is not requested.
    let status = unsafe { (library.gss_krb5_ccache_name)(&mut minor_status, cache.as_ptr(), null_mut()) };
    status == 0 && login.credentials.wait_until_valid(FIRST_TICKET_TIMEOUT)
}

/// Where a login gets its ticket-granting ticket.
pub enum TicketOrigin {
    /// From the KDC, with the principal's key. Without a path, the system's default keytab is used.
    Keytab { path: Option<String>, principal: String },
    /// From a cache that another program fills. Without a path, the user's default cache is used. If a principal is
    /// given, the ticket must belong to it.
    Cache { path: Option<String>, principal: Option<String> },
}

/// The cache from which the clients of one login take their tickets.
pub struct TicketCache {
    origin: TicketOrigin,
    name: CString,
}

impl TicketCache {
    /// Chooses the cache, without contacting the KDC. Tickets obtained with a keytab are only kept in memory.
    pub fn new(origin: TicketOrigin) -> Result<TicketCache, LoginFailure> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let context = Context::new()?;
        let name = match &origin {
            TicketOrigin::Keytab { .. } => format!("MEMORY:connect-node-{}", NEXT_ID.fetch_add(1, Ordering::Relaxed)),
            TicketOrigin::Cache { path: Some(path), .. } => format!("FILE:{path}"),
            // SAFETY: the context is valid and owns the string.
            TicketOrigin::Cache { path: None, .. } => unsafe {
                copy_c_string((context.library.krb5_cc_default_name)(context.handle))
            },
        };
        Ok(TicketCache { origin, name: to_c_string(&name)? })
    }

    pub fn name(&self) -> &CStr {
        &self.name
    }

    /// Obtains or renews the ticket, and returns when it expires. Blocks for at most the library's timeout for a KDC.
    pub fn refresh(&self) -> Result<SystemTime, LoginFailure> {
        // A new context picks up changes to krb5.conf.
        let context = Context::new()?;
        let cache = context.open_cache(&self.name)?;
        let end_time = match &self.origin {
            TicketOrigin::Keytab { path, principal } => {
                let keytab = path.as_deref().unwrap_or("the default keytab");
                context.log_in(path.as_deref(), principal, &cache).map_err(|failure| LoginFailure {
                    message: format!(
                        "cannot get a Kerberos ticket for {principal} with {keytab}: {}; check keyTab and principal in \
                         sasl.jaas.config, and the realm's KDC in krb5.conf",
                        failure.message
                    ),
                    ..failure
                })
            }
            TicketOrigin::Cache { principal, .. } => {
                context.renew(principal.as_deref(), &cache).map_err(|failure| LoginFailure {
                    message: format!(
                        "cannot use the Kerberos ticket cache {}: {}; run kinit, or set useKeyTab and keyTab in \
                         sasl.jaas.config",
                        self.name.to_string_lossy(),
                        failure.message
                    ),
                    // Another program may fill the cache at any time.
                    is_permanent: false,
                })
            }
        }?;
        Ok(to_time(end_time))
    }
}

impl Drop for TicketCache {
    /// Frees a cache in memory, which would otherwise last as long as the process.
    fn drop(&mut self) {
        if let (TicketOrigin::Keytab { .. }, Ok(context)) = (&self.origin, Context::new())
            && let Ok(mut cache) = context.open_cache(&self.name)
        {
            cache.kind = Kind::TemporaryCache;
        }
    }
}

fn to_time(seconds: u32) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.into())
}

fn permanent(message: impl Into<String>) -> LoginFailure {
    LoginFailure { message: message.into(), is_permanent: true }
}

fn to_c_string(text: &str) -> Result<CString, LoginFailure> {
    CString::new(text).map_err(|_| permanent("an option in sasl.jaas.config contains a null character"))
}

/// A library context, which must be used by one thread at a time.
struct Context {
    library: &'static Library,
    handle: Handle,
}

enum Kind {
    Principal,
    Keytab,
    Cache,
    /// A cache that is destroyed, rather than just closed.
    TemporaryCache,
}

/// An object that is released on drop.
struct Object<'a> {
    context: &'a Context,
    kind: Kind,
    handle: Handle,
}

/// A ticket whose contents are freed on drop.
struct Ticket<'a> {
    context: &'a Context,
    raw: RawTicket,
}

impl Context {
    fn new() -> Result<Context, LoginFailure> {
        let library = LIBRARY.as_ref().ok_or_else(|| {
            permanent(
                "sasl.mechanism=GSSAPI needs MIT Kerberos, but libgssapi_krb5.so.2 cannot be loaded; install \
                 libsasl2-modules-gssapi-mit (Debian) or cyrus-sasl-gssapi (Red Hat)",
            )
        })?;
        let mut context = Context { library, handle: null_mut() };
        // SAFETY: the call writes a valid context or null.
        let code = unsafe { (library.krb5_init_context)(&mut context.handle) };
        context.check(code).map_err(|failure| permanent(format!("cannot load krb5.conf: {}", failure.message)))?;
        Ok(context)
    }

    fn check(&self, code: i32) -> Result<(), LoginFailure> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: the context is valid or null, which the calls accept. The message is copied before it is freed.
        let message = unsafe {
            let text = (self.library.krb5_get_error_message)(self.handle, code);
            let message = copy_c_string(text);
            (self.library.krb5_free_error_message)(self.handle, text);
            message
        };
        let is_permanent =
            matches!(code, libc::ENOENT | libc::EACCES) || PERMANENT_ERRORS.contains(&code.wrapping_sub(ERROR_BASE));
        Err(LoginFailure { message, is_permanent })
    }

    /// Takes ownership of the object that `create` writes to its argument on success.
    fn object(&self, kind: Kind, create: impl FnOnce(&mut Handle) -> i32) -> Result<Object<'_>, LoginFailure> {
        let mut handle = null_mut();
        self.check(create(&mut handle))?;
        Ok(Object { context: self, kind, handle })
    }

    /// Takes ownership of the ticket that `create` writes to its argument on success.
    fn ticket(&self, create: impl FnOnce(&mut RawTicket) -> i32) -> Result<Ticket<'_>, LoginFailure> {
        // SAFETY: all fields are integers or pointers.
        let mut raw = unsafe { MaybeUninit::<RawTicket>::zeroed().assume_init() };
        self.check(create(&mut raw))?;
        Ok(Ticket { context: self, raw })
    }

    fn open_cache(&self, name: &CStr) -> Result<Object<'_>, LoginFailure> {
        // SAFETY: the context and the name are valid.
        self.object(Kind::Cache, |out| unsafe { (self.library.krb5_cc_resolve)(self.handle, name.as_ptr(), out) })
    }

    fn principal(&self, name: &str) -> Result<Object<'_>, LoginFailure> {
        let name = to_c_string(name)?;
        // SAFETY: the context and the name are valid.
        self.object(Kind::Principal, |out| unsafe { (self.library.krb5_parse_name)(self.handle, name.as_ptr(), out) })
    }

    /// Gets a new ticket with a keytab, as `kinit -k` does. Returns its end time.
    fn log_in(&self, keytab: Option<&str>, principal: &str, cache: &Object<'_>) -> Result<u32, LoginFailure> {
        let (library, context) = (self.library, self.handle);
        let principal = self.principal(principal)?;
        // The prefix keeps a colon in the path from selecting another type of keytab.
        let keytab = keytab.map(|path| to_c_string(&format!("FILE:{path}"))).transpose()?;
        // SAFETY: the context and the name are valid.
        let keytab = self.object(Kind::Keytab, |out| unsafe {
            match &keytab {
                Some(name) => (library.krb5_kt_resolve)(context, name.as_ptr(), out),
                None => (library.krb5_kt_default)(context, out),
            }
        })?;
        // SAFETY: the objects are valid. The start time, service and options may be omitted.
        let ticket = self.ticket(|out| unsafe {
            (library.krb5_get_init_creds_keytab)(context, out, principal.handle, keytab.handle, 0, null(), null_mut())
        })?;
        self.replace_contents(cache, ticket)
    }

    /// Returns the end time of the ticket in a cache. Renews it first, as `kinit -R` does, if that is possible and half of
    /// its lifetime has passed.
    fn renew(&self, principal: Option<&str>, cache: &Object<'_>) -> Result<u32, LoginFailure> {
        let (library, context) = (self.library, self.handle);
        let ticket = self.find_ticket_granting_ticket(cache)?;
        let RawTicket { client, auth_time, start_time, end_time, renew_until, .. } = ticket.raw;
        if let Some(name) = principal {
            let principal = self.principal(name)?;
            // SAFETY: the context and both principals are valid.
            if unsafe { (library.krb5_principal_compare)(context, principal.handle, client) } == 0 {
                return Err(permanent(format!("its ticket does not belong to {name}")));
            }
        }
        let now = SystemTime::now();
        if to_time(end_time) <= now {
            return Err(permanent("its ticket has expired"));
        }
        if renew_until <= end_time || now < to_time(start_time.max(auth_time).midpoint(end_time)) {
            return Ok(end_time);
        }
        // SAFETY: the objects are valid, and the service may be omitted.
        let renewed =
            self.ticket(|out| unsafe { (library.krb5_get_renewed_creds)(context, out, client, cache.handle, null()) });
        // The current ticket remains usable, for example in a read-only cache that another program refreshes.
        renewed.and_then(|renewed| self.replace_contents(cache, renewed)).or_else(|failure| {
            tracing::warn!("cannot renew the ticket in the Kerberos ticket cache: {}", failure.message);
            Ok(end_time)
        })
    }

    fn find_ticket_granting_ticket(&self, cache: &Object<'_>) -> Result<Ticket<'_>, LoginFailure> {
        let (library, context) = (self.library, self.handle);
        let mut cursor = null_mut();
        // SAFETY: the objects are valid, and the cursor is only used between its start and its end.
        unsafe {
            self.check((library.krb5_cc_start_seq_get)(context, cache.handle, &mut cursor))?;
            let next = || self.ticket(|out| (library.krb5_cc_next_cred)(context, cache.handle, &mut cursor, out)).ok();
            let found = std::iter::from_fn(next).find(|ticket| ticket.service().starts_with("krbtgt/"));
            (library.krb5_cc_end_seq_get)(context, cache.handle, &mut cursor);
            found.ok_or_else(|| permanent("it has no ticket-granting ticket"))
        }
    }

    /// Makes `ticket` the only one in `cache`, and returns its end time. The contents are prepared in another cache, so
    /// that a connection that is authenticating does not find this one empty.
    fn replace_contents(&self, cache: &Object<'_>, mut ticket: Ticket<'_>) -> Result<u32, LoginFailure> {
        let (library, context) = (self.library, self.handle);
        // SAFETY: the objects are valid. A successful move destroys its source, which is then forgotten.
        unsafe {
            let prepared = self.object(Kind::TemporaryCache, |out| {
                (library.krb5_cc_new_unique)(context, c"MEMORY".as_ptr(), null(), out)
            })?;
            self.check((library.krb5_cc_initialize)(context, prepared.handle, ticket.raw.client))?;
            self.check((library.krb5_cc_store_cred)(context, prepared.handle, &mut ticket.raw))?;
            self.check((library.krb5_cc_move)(context, prepared.handle, cache.handle))?;
            std::mem::forget(prepared);
        }
        Ok(ticket.raw.end_time)
    }
}

impl Ticket<'_> {
    /// Returns the name of the service that the ticket is for, or an empty string if there is not enough memory.
    fn service(&self) -> String {
        let Context { library, handle } = *self.context;
        let mut text = null_mut();
        // SAFETY: the context and the principal are valid. The name is copied before it is freed.
        unsafe {
            if (library.krb5_unparse_name)(handle, self.raw.server, &mut text) != 0 {
                return String::new();
            }
            let name = copy_c_string(text);
            (library.krb5_free_unparsed_name)(handle, text);
            name
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        // SAFETY: the library filled in the ticket, and its contents are freed once.
        unsafe { (self.context.library.krb5_free_cred_contents)(self.context.handle, &mut self.raw) }
    }
}

impl Drop for Object<'_> {
    fn drop(&mut self) {
        let Context { library, handle: context } = *self.context;
        // SAFETY: the object is valid, is of this kind, and is released once.
        unsafe {
            match self.kind {
                Kind::Principal => (library.krb5_free_principal)(context, self.handle),
                Kind::Keytab => _ = (library.krb5_kt_close)(context, self.handle),
                Kind::Cache => _ = (library.krb5_cc_close)(context, self.handle),
                Kind::TemporaryCache => _ = (library.krb5_cc_destroy)(context, self.handle),
            }
        }
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the context is valid or null, which the call accepts. Its objects borrow it, so they are gone.
        unsafe { (self.library.krb5_free_context)(self.handle) }
    }
}
