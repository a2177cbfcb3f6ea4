/* A script for LLD that sorts rarely run functions by name. Instances of one generic function then
   lie within gzip's window of 32 KB, which makes the packages smaller. All other functions keep
   the order that the profile gives them. */
OVERWRITE_SECTIONS {
  .text : {
    *(SORT_BY_NAME(.text.unlikely.*))
    *(.text .text.*)
  }
}
