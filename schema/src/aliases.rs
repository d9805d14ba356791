//! The macro with which the crates of this workspace keep the old names of released items.

/// Declares public, hidden and deprecated aliases, in a module or an `impl` block:
///
/// ```text
/// fn old(&self, now: Moment) -> bool = Self::new;
/// const OLD: usize = path::NEW;
/// type Old<'a> = path::New<'a>;
/// use path::NewEnumOrTrait as Old;
/// mod old = path::new { more aliases }
/// ```
///
/// Any other item is emitted unchanged.
#[doc(hidden)]
#[macro_export]
macro_rules! aliases {
    () => {};
    ($(#[$attribute:meta])*
        fn $old:ident $parameters:tt $(-> $result:ty)? = $($new:ident)::+; $($rest:tt)*) => {
        $crate::aliases! { @renamed [$($new)+]
            $(#[$attribute])* pub fn $old $parameters $(-> $result)? {
                $crate::aliases!(@call $($new)::+, $parameters)
            }
        }
        $crate::aliases! { $($rest)* }
    };
    (const $old:ident: $type:ty = $($new:ident)::+; $($rest:tt)*) => {
        $crate::aliases! { @renamed [$($new)+] pub const $old: $type = $($new)::+; }
        $crate::aliases! { $($rest)* }
    };
    (type $old:ident $(<$parameter:tt>)? = $($new:ident)::+ $(<$argument:tt>)?; $($rest:tt)*) => {
        $crate::aliases! { @renamed [$($new)+]
            pub type $old $(<$parameter>)? = $($new)::+ $(<$argument>)?;
        }
        $crate::aliases! { $($rest)* }
    };
    (use $($new:ident)::+ as $old:ident; $($rest:tt)*) => {
        $crate::aliases! { @renamed [$($new)+] pub use $($new)::+ as $old; }
        $crate::aliases! { $($rest)* }
    };
    (mod $old:ident = $root:ident $(:: $module:ident)* { $($items:tt)* } $($rest:tt)*) => {
        #[deprecated = concat!("moved to `", stringify!($root), $("::", stringify!($module),)* "`")]
        #[doc(hidden)]
        pub mod $old {
            pub use $root $(:: $module)*::*;
            $crate::aliases! { $($items)* }
        }
        $crate::aliases! { $($rest)* }
    };

    // The note names the last segment of the path.
    (@renamed [$new:ident] $($item:tt)+) => {
        #[deprecated = concat!("renamed to `", stringify!($new), "`")]
        #[doc(hidden)]
        $($item)+
    };
    (@renamed [$module:ident $($path:ident)+] $($item:tt)+) => {
        $crate::aliases! { @renamed [$($path)+] $($item)+ }
    };

    // Passes each parameter on, `self` included.
    (@call $new:path, (&mut $($rest:tt)+)) => { $crate::aliases!(@call $new, ($($rest)+)) };
    (@call $new:path, (& $($rest:tt)+)) => { $crate::aliases!(@call $new, ($($rest)+)) };
    (@call $new:path, ($($name:ident $(: $type:ty)?),* $(,)?)) => { $new($($name),*) };

    ($item:item $($rest:tt)*) => {
        $item
        $crate::aliases! { $($rest)* }
    };
}
