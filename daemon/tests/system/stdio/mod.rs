//! Real children: Python scripts of a few lines, each the server that its test needs.

mod life;
