//! Model checks of the Region protocol, with and without seeded bugs.

mod known_bugs;
mod scenarios;
mod stop_model;
