//! The work grows linearly, and no step waits without a reason.

mod critical_path;
mod linear_time;
