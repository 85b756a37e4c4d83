//! Deliberate bugs that the simulator must detect, to show that its checks work. They require the
//! `planted-faults` feature, which release builds do not enable. Without it, `planted!` is the constant
//! `false`.

#[cfg(feature = "planted-faults")]
pub use faults::PlantedFault;

/// Evaluates to whether the named fault is enabled.
#[cfg(feature = "planted-faults")]
#[macro_export]
macro_rules! planted {
    ($fault:ident) => {
        $crate::planted::PlantedFault::$fault.is_planted()
    };
}

/// Evaluates to `false`, because this build has no planted faults.
#[cfg(not(feature = "planted-faults"))]
#[macro_export]
macro_rules! planted {
    ($fault:ident) => {
        false
    };
}

#[cfg(feature = "planted-faults")]
mod faults;
